"""What the Helm chart passes to its upgrade job, and what the job looks up."""

import msgspec

# The Helm chart passes the planned change in this environment variable. It does not use
# an option, so that an older image simply ignores the change.
VARIABLE = "CHART_CHANGE"


class Change(msgspec.Struct, frozen=True, rename="camel"):
    """The planned change. The chart's `templates/setup.yaml` fills it in."""

    # The name of the StatefulSet, and the number of its pods after the change.
    name: str
    pods: int
    # True if the Helm values set `replicas`. Otherwise the default applies.
    is_count_given: bool
    # True if the upgrade job must make the member list match the pods, and has the
    # permissions to do that.
    sets_members: bool
    # A hash of the replicas' pod template.
    revision: str
    # True if the Helm value `upgradeAnyway` names this revision.
    is_forced: bool
    # True if the replicas may get settings from sources that the job cannot read.
    has_other_settings: bool
    # The minimum number of read replicas after the change. It is 0 if the change
    # removes them, and None if there are none before or after.
    read_replicas: int | None = None

    @property
    def pod_names(self) -> list[str]:
        """The replicas after the change, in the order of their numbers."""
        return [f"{self.name}-{number}" for number in range(self.pods)]


class _Metadata(msgspec.Struct):
    labels: dict[str, str] = {}


class _Status(msgspec.Struct, rename="camel"):
    available_replicas: int = 0


class Workload(msgspec.Struct):
    """A Pod or a Deployment, as the API server sends it."""

    metadata: _Metadata
    status: _Status
