"""The files of a log service for a CAP project. `registry hana init` prints them.

The tests of the OData sink run this service. The service's action ``ingest`` is about
ten times faster than single requests.
"""

WRITER_SCOPE = "$XSAPPNAME.LogWriter"

_COLUMNS = """\
    key event_id : UUID;
    timestamp    : Timestamp not null;
    level        : String(16) not null;
    service      : String(64) not null;
    message      : String(5000);
    service_id   : String(256);
    service_name : String(256);
    node         : String(128);
    seq          : Integer64;
    attributes   : String(5000);"""

_MODEL = f"""\
@path: '/odata/v4/logs'
@requires: ['LogWriter', 'LogReader']
@cds.server.body_parser.limit: '1mb'
service LogService {{
  @restrict: [{{ grant: 'READ', to: 'LogReader' }}]
  entity LogEvents {{
{_COLUMNS}
  }}
  @requires: 'LogWriter'
  action ingest(events : many LogEvents) returns Integer;
}}
"""

# The CAP model for logins with a password. Unlike _MODEL, it requires no roles. In CAP
# projects that were set up before 0.7.0, the users with passwords have no roles. Such a
# project's scripts may generate the model again, and its users must still be able to
# write afterwards.
_MODEL_WITHOUT_ROLES = f"""\
@path: '/odata/v4/logs'
@requires: 'authenticated-user'
service LogService {{
  entity LogEvents {{
{_COLUMNS}
  }}
  action ingest(events : many LogEvents) returns Integer;
}}
"""

_HANDLER = """\
const cds = require('@sap/cds')

module.exports = class LogService extends cds.ApplicationService {
  init() {
    this.on('ingest', async ({ data }) => {
      await UPSERT.into(this.entities.LogEvents).entries(data.events)
      return data.events.length
    })
    return super.init()
  }
}
"""

# The file xs-security.json, which configures XSUAA, SAP's OAuth server. A client that
# logs in with a service key of the XSUAA instance gets the scopes that are listed in
# `authorities`. The role templates must exist because the command `cds add mta` refers
# to one for each role in the model.
_SECURITY = f"""\
{{
  "scopes": [
    {{ "name": "{WRITER_SCOPE}", "description": "Write log lines" }},
    {{ "name": "$XSAPPNAME.LogReader", "description": "Read log lines" }}
  ],
  "authorities": ["{WRITER_SCOPE}"],
  "role-templates": [
    {{ "name": "LogWriter", "scope-references": ["{WRITER_SCOPE}"] }},
    {{ "name": "LogReader", "scope-references": ["$XSAPPNAME.LogReader"] }}
  ]
}}
"""

# Maps each file's path in the project to its content.
FOR_OAUTH = {
    "srv/logs.cds": _MODEL,
    "srv/logs.js": _HANDLER,
    "xs-security.json": _SECURITY,
}
FOR_PASSWORDS = {"srv/logs.cds": _MODEL_WITHOUT_ROLES, "srv/logs.js": _HANDLER}


def listing(files: dict[str, str]) -> str:
    """Return the files as one text, each below a comment with its path."""
    text = "\n".join(f"// {path}\n{content}" for path, content in files.items())
    return text.replace("\n", " of a CAP project\n", 1)
