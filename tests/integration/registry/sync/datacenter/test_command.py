"""Mistakes in the command line of a link."""

import pytest
from click.testing import CliRunner

from registry.commands.root import root

LINK = "west --from https://127.0.0.1:1"


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("West --from 127.0.0.1:1", "lower-case"),
        ("west --from http://me:hunter2@127.0.0.1:1", "use --from-token-file"),
        ("west --from 127.0.0.1:1 --from-ca-file ca.pem", "without https"),
        (f"{LINK},127.0.0.1:2 --from-token-file t", "without https"),
        (f"{LINK} --from-token-file /nowhere", "--from-token-file: /nowhere cannot"),
        (f"{LINK} --from-token-file srt_hunter2", "holds a token"),
        (f"{LINK} --from-token-file=", "is empty"),
        (f"{LINK} --from-ca-file /nowhere", "--from-ca-file: /nowhere"),
        (f"{LINK} --service a*b", "the start of names"),
        (f"{LINK} --failover --failover-for shop", "give only one"),
        (f"{LINK} --failover shop", "behind --service or --failover-for"),
        (f"{LINK} --service db --failover-for shop*", "needs --service shop*"),
        (f"{LINK} --failover-for shop.token", "the shell replaces it"),
        (LINK + f" --service {'a' * 250}" * 17, "use prefixes"),
    ],
    ids=lambda text: text[-30:],
)
def test_a_wrong_option_is_named(words, said, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "shop.token").touch()
    command = ["sync", "datacenter", *words.split(), "--url", "127.0.0.1:1"]
    result = CliRunner().invoke(root, command)
    assert (result.exit_code, "hunter2" in result.output) == (2, False)
    assert said in result.output
