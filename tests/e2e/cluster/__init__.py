"""Raft on real replicas: lost leaders, restarts, slow links and changes of members."""
