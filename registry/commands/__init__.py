"""The command line.

Each folder covers one kind of task; ``root`` lists all commands.
"""
