"""The causes that are stored with each change: their texts, kinds and wording."""
