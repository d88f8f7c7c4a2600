"""The page of the demo: three cards with a figure each, and the picture of all of it.

One file that needs nothing from elsewhere, in light and dark.
"""

from bench.runs.markup import Markup, document, tag
from tests.programs.demo.picture import STYLE as PICTURE_STYLE
from tests.programs.demo.picture import picture
from tests.programs.demo.recording import Episode, Recording

TITLE = "What a client sees while the registry is killed"
STYLE = Markup("""
:root { color-scheme: light dark; --paper: #f6f7f9; --card: #fff; --line: #dfe3e8;
  --ink: #17202b; --soft: #5d6876; --up: #c9d8ee; --lead: #2563eb; --ok: #16a34a;
  --late: #d97706; --bad: #dc2626; --band: #dc262612; }
@media (prefers-color-scheme: dark) { :root { --paper: #10151c; --card: #19202a;
  --line: #2c3643; --ink: #e5eaf0; --soft: #95a1b0; --up: #2d4264; --lead: #7aa7ff;
  --ok: #4ade80; --late: #fbbf24; --bad: #ff8a8a; --band: #ff8a8a18; } }
* { box-sizing: border-box; }
body { margin: 0 auto; padding: 28px 24px; max-width: 1180px; background: var(--paper);
  color: var(--ink); font: 15px/1.45 system-ui, "DejaVu Sans", sans-serif; }
h1 { margin: 0; font-size: 23px; letter-spacing: -.01em; }
p { margin: 4px 0 20px; color: var(--soft); }
.cards { display: grid; grid-template-columns: repeat(auto-fit, minmax(280px, 1fr));
  gap: 14px; margin-bottom: 14px; }
.card, .picture { background: var(--card); border: 1px solid var(--line);
  border-radius: 10px; padding: 14px 18px; }
.card h2 { margin: 0 0 6px;
  font: 600 14px/1.4 ui-monospace, "DejaVu Sans Mono", monospace; }
.card h2 i { display: inline-block; width: 22px; height: 22px; margin-right: 8px;
  border-radius: 11px; background: var(--bad); color: var(--card); text-align: center;
  font: 600 13px/22px system-ui, "DejaVu Sans", sans-serif; }
.card b { font-size: 30px; font-weight: 650; letter-spacing: -.02em; }
.card small { display: block; color: var(--soft); font-size: 13px; }
.picture { overflow-x: auto; }
""")


def page(recording: Recording) -> str:
    """Return the whole page."""
    cards = [_card(n, one) for n, one in enumerate(recording.episodes, 1)]
    body = (
        tag("h1", TITLE),
        tag(
            "p",
            "Three replicas, three instances of a service, and a client that calls,"
            " writes and reads up to 40 times a second each, all on one machine.",
        ),
        tag("div", *cards, class_="cards"),
        tag("div", picture(recording), class_="picture"),
    )
    return document(TITLE, body, STYLE, PICTURE_STYLE)


def _card(number: int, episode: Episode) -> Markup:
    return tag(
        "div",
        tag("h2", tag("i", str(number)), episode.title),
        tag("b", episode.figure),
        f" {episode.meaning}",
        tag("small", episode.more),
        class_="card",
    )
