"""Refuses an upgrade that would harm the running cluster."""

import os
import time

from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.operate.chart.survey import Survey, survey
from registry.commands.printing.output import say
from registry.config.load import load
from registry.config.settings import ConfigMistakes
from registry.support.wording.enumerations import in_words
from registry.wire.chart import Change

# Refuse an upgrade only if it has looked unsafe for this long, as DNS may return a
# replaced pod's old address for 30 s.
REFUSE_AFTER_S = 40.0
# How long to wait for any replica to respond. A network policy may need a moment to
# admit a new pod, such as this job's.
SILENT_FOR_S = 15.0
PAUSE_S = 1.0
# ``check_settings`` ignores the configuration errors that begin with one of these
# texts. These errors are about files, and the Kubernetes job that runs this code does
# not have the replicas' files. Some of those files may not even appear in Helm's
# values, because a webhook, such as Vault's, can add files to the replicas' pods.
FILE_ERRORS = ("hana.password_file (",)
# The replicas may get some settings from secrets or volumes that this job does not
# have. In that case, ``check_settings`` ignores this longer list of errors.
MISSING_SOURCE_ERRORS = (*FILE_ERRORS, "HANA_ODATA_URL is given")


def check_settings(change: Change) -> None:
    """Raise WrongSetting if no replica could start with these settings.

    This job runs with the same environment variables as the replicas.
    """
    try:
        load(os.environ)
    except ConfigMistakes as error:
        unsure = MISSING_SOURCE_ERRORS if change.has_other_settings else FILE_ERRORS
        mistakes = [one for one in error.mistakes if not one.startswith(unsure)]
        if mistakes and not change.is_forced:
            first = "no replica could start with these settings, so nothing was changed"
            lines = (first, *mistakes, override(change))
            raise WrongSetting("\n  ".join(lines)) from None


def check_pods(change: Change) -> Survey:
    """Wait until the change is safe, and return the state of the pods.

    Raises CommandFailed if the change stays unsafe.
    """
    began_s = time.monotonic()
    while True:
        pods = survey(change)
        waited_s, harm = time.monotonic() - began_s, harm_of(change, pods)
        is_unknown = pods.total != 0 and not pods.ready
        if harm and waited_s >= REFUSE_AFTER_S:
            raise CommandFailed(harm)
        if not harm and (not is_unknown or waited_s >= SILENT_FOR_S):
            if is_unknown:
                say("no ready replica was reached: unknown whether one is down")
            return pods
        time.sleep(PAUSE_S)


def harm_of(change: Change, pods: Survey) -> str:
    """Say why the change must be refused, or return "" if it is safe.

    The danger is to stop one replica while another is down. A StatefulSet replaces its
    pods one by one, from the highest number down, and waits for each new pod. But it
    does not check the pods with lower numbers. For example, it would stop pod 2 while
    pod 0 is down.

    So we refuse a change if it would stop a ready pod while a pod with a lower number
    is down. We allow it if the pod that is down has the higher number, so that an
    upgrade can still repair a pod that the previous upgrade broke.
    """
    if (pods.total or 0) > change.pods and not change.is_count_given:
        return (
            f"{pods.total} replicas run, but these values do not name `replicas`, so"
            " nothing was changed. Pass the release's values, or set"
            f" replicas={change.pods} if you mean to remove the others"
        )
    stopped = [
        pod.number
        for pod in pods.ready
        if pods.is_replaced or pod.number >= change.pods
    ]
    # Normally a pod counts as working only if its replica is in contact with a leader.
    # If no replica is, count all ready pods as working. In that case writes are failing
    # already, and the upgrade may be the fix.
    working = [pod for pod in pods.ready if pod.hears_leader] or pods.ready
    up, last = {pod.number for pod in working}, max(stopped, default=0)
    down = [name for n, name in enumerate(change.pod_names[:last]) if n not in up]
    if not down or change.is_forced:
        return ""
    return (
        f"this upgrade would stop {change.name}-{last} while {in_words(down)}"
        f" {'is' if len(down) == 1 else 'are'} down, so nothing was changed. First"
        " bring back all replicas: `registry doctor` says how. `helm rollback` is never"
        f" refused.\n  {override(change)}, although writes may fail meanwhile"
    )


def override(change: Change) -> str:
    """Return the hint on how to force a refused change."""
    return f"To go on anyway, set upgradeAnyway={change.revision}"
