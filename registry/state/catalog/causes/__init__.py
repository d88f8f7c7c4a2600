"""The stored causes of changes: their texts, their kinds and their wording. Pure."""
