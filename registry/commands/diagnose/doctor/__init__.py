"""What `registry doctor` finds: a module for each subject, with a function for each
check.
"""
