#!/usr/bin/env bash
# Renews the JavaScript libraries of the console from npm. They are files of the package, so that
# nobody who runs the registry needs npm. Usage: deploy/page-libraries.sh [VERSION of preact] [of htm] [of dagre] [of uplot] [of oauth4webapi]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../registry/console/assets/libraries"

folder=$(mktemp -d)
trap 'rm -r "$folder"' EXIT

# Unpacks one library into a folder of its name.
take() {
  archive=$(npm pack --silent --pack-destination "$folder" "$1@$2")
  mkdir -p "$folder/$1"
  tar --extract --file "$folder/$archive" --directory "$folder/$1" --strip-components 1
}

# Writes a module: its source map stays behind, and imports lead to the file beside it.
write() {
  echo "// $1"
  sed -e '/^\/\*! For license information/d' -e 's#^//\# sourceMappingURL=.*##' -e 's#from"preact"#from"./preact.js"#g' "$folder/$2"
}

version() { sed -n 's/^ *"version": "\(.*\)",$/\1/p' "$folder/$1/package.json"; }

take preact "${1:-latest}"
take htm "${2:-latest}"
take @dagrejs/dagre "${3:-latest}"
take uplot "${4:-latest}"
take oauth4webapi "${5:-latest}"
preact="Preact $(version preact), https://preactjs.com, MIT licence: see LICENSES.txt"
htm="htm $(version htm), https://github.com/developit/htm, Apache-2.0 licence: see LICENSES.txt"
dagre="dagre $(version @dagrejs/dagre), https://github.com/dagrejs/dagre, MIT licence: see LICENSES.txt"
uplot="uPlot $(version uplot), https://github.com/leeoniya/uPlot, MIT licence: see LICENSES.txt"
oauth="oauth4webapi $(version oauth4webapi), https://github.com/panva/oauth4webapi, MIT licence: see LICENSES.txt"
write "$preact" preact/dist/preact.mjs > preact.js
write "$preact" preact/hooks/dist/hooks.mjs > preact-hooks.js
write "$htm" htm/dist/htm.mjs > htm.js
write "$dagre" @dagrejs/dagre/dist/dagre.esm.js > dagre.js
# Its own module is not minified, and three times as large.
{ write "$uplot" uplot/dist/uPlot.iife.min.js; echo 'export default uPlot;'; } > uplot.js
{ echo "/* $uplot */"; cat "$folder/uplot/dist/uPlot.min.css"; } > uplot.css
# It comes unminified, and the console needs a fifth of it.
used=$(grep -oE '\boauth\.\w+' ../page/oidc.js | cut -d. -f2 | sort -u | paste -sd,)
echo "export { $used } from './oauth4webapi/build/index.js';" > "$folder/used.js"
{ echo "// $oauth"; npx --yes esbuild "$folder/used.js" --bundle --minify --format=esm --log-level=warning; } > oauth4webapi.js
{
  printf 'Preact, https://preactjs.com\n\n'
  cat "$folder/preact/LICENSE"
  printf '\n\nhtm, https://github.com/developit/htm\n'
  cat "$folder/htm/LICENSE"
  printf '\n\ndagre, with its graphlib, https://github.com/dagrejs/dagre\n\n'
  cat "$folder/@dagrejs/dagre/LICENSE"
  printf '\n\nuPlot, https://github.com/leeoniya/uPlot\n\n'
  cat "$folder/uplot/LICENSE"
  printf '\n\noauth4webapi, https://github.com/panva/oauth4webapi\n\n'
  cat "$folder/oauth4webapi/LICENSE.md"
} > LICENSES.txt
