"""The command line, in one folder for each kind of task; ``root`` lists all."""
