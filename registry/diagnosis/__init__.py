"""What a replica finds wrong with itself, its clients and the instances."""
