// Talks to an OpenID provider as a public client: the code flow with PKCE, and renewal.
// An issuer is an item of GET /access/login. The replica verifies the signature of each ID token.

import { here } from "./api.js";
import * as oauth from "./oauth4webapi.js";

const { MAX_TOKEN_CHARS } = /* from files.py */ {};
const DEADLINE_MS = 5_000;
// The replica judges a token's times, so a wrong clock on this device stops no login.
const ANY_CLOCK_S = 1e9;

// A later try may work.
export class Unreachable extends Error {}

const clientOf = (issuer) => ({ client_id: issuer.client_id, [oauth.clockTolerance]: ANY_CLOCK_S });

async function send(url, options) {
  const { origin } = new URL(url);
  let response;
  try {
    response = await fetch(url, { ...options, credentials: "omit", signal: AbortSignal.timeout(DEADLINE_MS) });
  } catch {
    throw new Unreachable(
      `the issuer at ${origin} cannot be reached. If it is up, it must allow requests from ${location.origin} (CORS), ` +
        "and its url or token_url in the tokens file must name this host",
    );
  }
  if (response.status >= 500 || response.status === 429)
    throw new Unreachable(`the issuer at ${origin} responded with ${response.status}`);
  return response;
}
const SENDING = { [oauth.customFetch]: send };

// Runs a step of the protocol, and words its errors for people.
async function explained(step) {
  try {
    return await step();
  } catch (error) {
    if (error.error)
      throw new Error(
        `the issuer has refused the login (${[error.error, error.error_description].filter(Boolean).join(": ")})`,
      );
    if (error instanceof oauth.OperationProcessingError)
      throw new Error(`the issuer's response is wrong: ${error.message}`);
    throw error;
  }
}

// Returns an attempt: its `url` for the browser, and all that finish() needs. It can be stored as JSON.
export const begin = (issuer, statePrefix = "") =>
  explained(async () => {
    if (!isSecureContext) throw new Error("a login needs https; open this page by https, or at localhost");
    const server = await oauth.processDiscoveryResponse(new URL(issuer.url), await send(issuer.discovery_url));
    const state = statePrefix + oauth.generateRandomState();
    const nonce = oauth.generateRandomNonce();
    const verifier = oauth.generateRandomCodeVerifier();
    const url = new URL(server.authorization_endpoint);
    if (url.protocol !== "https:") throw new Error("the issuer's authorization_endpoint lacks https://");
    const query = {
      client_id: issuer.client_id,
      redirect_uri: here("").href,
      response_type: "code",
      scope: issuer.scope,
      state,
      nonce,
      code_challenge: await oauth.calculatePKCECodeChallenge(verifier),
      code_challenge_method: "S256",
    };
    for (const [name, value] of Object.entries(query)) url.searchParams.set(name, value);
    return { url: url.href, issuer, server, state, nonce, verifier };
  });

// search: the query with which the issuer has sent the browser back. Returns a login.
export const finish = ({ issuer, server, state, nonce, verifier }, search) =>
  explained(async () => {
    const client = clientOf(issuer);
    const code = oauth.validateAuthResponse(server, client, new URLSearchParams(search), state);
    const from = [server, client, oauth.None()];
    const response = await oauth.authorizationCodeGrantRequest(...from, code, here("").href, verifier, SENDING);
    const tokens = await oauth.processAuthorizationCodeResponse(server, client, response, { expectedNonce: nonce });
    return loginOf({ issuer, server }, tokens);
  });

export const renew = (login) =>
  explained(async () => {
    const { server, refreshToken } = login;
    const client = clientOf(login.issuer);
    const response = await oauth.refreshTokenGrantRequest(server, client, oauth.None(), refreshToken, SENDING);
    return loginOf(login, await oauth.processRefreshTokenResponse(server, client, response));
  });

function loginOf({ issuer, server, refreshToken }, tokens) {
  const token = tokens.id_token;
  if (!token) throw new Error("the issuer has sent no ID token");
  if (token.length > MAX_TOKEN_CHARS)
    throw new Error(
      `the token has ${token.length} characters, but the limit is ${MAX_TOKEN_CHARS}. ` +
        "If you are in too many groups for the token, the issuer must send only those that the registry needs",
    );
  const { iat, exp } = oauth.getValidatedIdTokenClaims(tokens);
  const times = { issuedAt: Date.now(), lifeMs: (exp - iat) * 1_000 };
  return { issuer, server, token, refreshToken: tokens.refresh_token ?? refreshToken, ...times };
}
