"""Checks that the sentences in a replica's status come with their codes."""

import re

from cluster.status import ClusterView

# A pattern for the beginning of ``waiting_for``, by its code.
SENTENCES = {
    "": "$",
    "acceptance": "these peers to accept it",
    "data_directory": "its data directory to be read",
    "empty_directory": "an empty data directory",
    "feeder": "the state of|these members to accept it|a member that has caught up",
    "founding": "all members, to found the cluster",
    "leader": "a leader($|;)",
    "leader_log": "the leader's log",
    "leader_with_log": "a leader of members .*this disk was empty",
    "lost_log": "the part of the log that its disk has lost",
    "membership": "`registry member add",
    "more_members": "more members of its cluster .*this disk was empty",
    "operator": "an operator's choice",
}


def codes_fit(view: ClusterView) -> bool:
    troubles = [member.trouble for member in view.members if member.trouble]
    return bool(re.match(SENTENCES[view.waiting_code], view.waiting_for)) and all(
        tuple(one.text.split(": ")[:2]) == one.codes for one in troubles
    )
