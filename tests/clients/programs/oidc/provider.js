// An OpenID provider with one public client. Its login form takes any password.
// Usage: node provider.js PORT CERT_FILE KEY_FILE CONTROL_FILE REDIRECT_URI...
// The test changes CONTROL_FILE while this runs; tests/clients/sso_site.py describes its fields.

import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { decodeJwt, exportJWK, generateKeyPair, SignJWT } from "jose";
import Provider from "oidc-provider";

const [port, cert, key, controlFile, ...redirectUris] = process.argv.slice(2);
const control = () => JSON.parse(readFileSync(controlFile));
const own = await generateKeyPair("RS256", { extractable: true });
const foreign = await generateKeyPair("RS256");

const provider = new Provider(`https://127.0.0.1:${port}`, {
  clients: [
    {
      client_id: "registry",
      token_endpoint_auth_method: "none",
      grant_types: ["authorization_code", "refresh_token"],
      redirect_uris: redirectUris,
    },
  ],
  jwks: { keys: [{ ...(await exportJWK(own.privateKey)), kid: "own" }] },
  claims: { openid: ["sub"], profile: ["preferred_username", "groups"], email: ["email"] },
  conformIdTokenClaims: false,
  features: { revocation: { enabled: true } },
  clientBasedCORS: (_, origin) => redirectUris.includes(`${origin}/`),
  issueRefreshToken: () => control().renews,
  ttl: { IdToken: () => control().life_s },
  findAccount: (_, id) =>
    control().people[id] && { accountId: id, claims: () => ({ sub: id, ...control().people[id] }) },
  // A company does not ask its people for their consent.
  async loadExistingGrant({ oidc }) {
    const id = oidc.session.grantIdFor("registry");
    const known = id && (await provider.Grant.find(id));
    if (known) return known;
    const grant = new provider.Grant({ clientId: "registry", accountId: oidc.session.accountId });
    grant.addOIDCScope("openid profile email");
    await grant.save();
    return grant;
  },
});

provider.use(async (context, next) => {
  const { is_down: isDown, wrong_claims: claims, has_wrong_key: hasWrongKey } = control();
  if (isDown) {
    context.respond = false;
    context.req.socket.destroy();
    return;
  }
  await next();
  if (context.body?.id_token && (hasWrongKey || Object.keys(claims).length))
    context.body.id_token = await new SignJWT({ ...decodeJwt(context.body.id_token), ...claims })
      .setProtectedHeader({ alg: "RS256", kid: "own" })
      .sign((hasWrongKey ? foreign : own).privateKey);
});

createServer({ cert: readFileSync(cert), key: readFileSync(key) }, provider.callback()).listen(port, "127.0.0.1");
