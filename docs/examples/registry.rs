//! A client of the service registry. Copy this file to `src/registry.rs`.
//! The manual's page "Rust with actix-web" has the crates, the settings and a `main`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use reqwest::{Certificate, Client, Method, StatusCode, redirect};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

const TTL: Duration = Duration::from_secs(20);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
// For one try at one replica. It is longer than a leader election.
const TRY_TIMEOUT: Duration = Duration::from_secs(3);
// For all tries of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
// After the deregistration, callers get this long to notice it.
const DRAIN: Duration = Duration::from_secs(2);

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Clone, Debug, Deserialize)]
pub struct Instance {
    pub host: String,
    pub port: u16,
}

/// Clones share their connections.
#[derive(Clone)]
pub struct Registry {
    http: Client,
    urls: Arc<[String]>,
    has_https: bool,
    // The index in `urls` of the replica to try first.
    preferred: Arc<AtomicUsize>,
}

impl Registry {
    /// Reads the settings. It sends no request, so it works while the registry is down.
    pub fn from_env() -> Result<Self> {
        let urls: Arc<[String]> = setting("SERVICE_REGISTRY_URL")
            .unwrap_or_else(|| "http://localhost:8100".into())
            .split([',', ';', ' ', '\n'])
            .filter(|url| !url.is_empty())
            .map(|url| {
                let scheme = if url.contains("://") { "" } else { "http://" };
                let url = reqwest::Url::parse(&format!("{scheme}{url}"))
                    .map_err(|error| format!("SERVICE_REGISTRY_URL: {error}"))?;
                Ok(url.as_str().trim_end_matches('/').to_owned())
            })
            .collect::<Result<_>>()?;
        if urls.is_empty() {
            return Err("SERVICE_REGISTRY_URL has no address".into());
        }
        let has_https = urls.iter().any(|url| url.starts_with("https:"));

        // Neither a redirect's target nor a proxy may get the token.
        let mut http = Client::builder()
            .redirect(redirect::Policy::none())
            .no_proxy()
            .timeout(TRY_TIMEOUT);
        if !has_https {
            // Otherwise reqwest fails in an image without the system's certificates.
            http = http.tls_certs_only([]);
        } else if let Some(pem) = file_in("SERVICE_REGISTRY_CA_FILE")? {
            let authorities = Certificate::from_pem_bundle(pem.as_bytes())?;
            if authorities.is_empty() {
                return Err("SERVICE_REGISTRY_CA_FILE has no certificate".into());
            }
            http = http.tls_certs_only(authorities);
        }
        token()?; // A wrong file name should stop the start.
        Ok(Self {
            http: http.build()?,
            urls,
            has_https,
            preferred: Arc::default(),
        })
    }

    /// Returns the healthy instances of a service.
    pub async fn discover(&self, name: &str) -> Result<Vec<Instance>> {
        let path = format!("/services/{name}");
        let found = self.request(Method::GET, &path, None).await?;
        let mut found = found.ok_or("the lookup got 404")?;
        Ok(serde_json::from_value(found["instances"].take())?)
    }

    /// Keeps an instance registered until SIGTERM or Ctrl-C, and then deregisters it.
    /// Returns when the server should stop.
    pub async fn keep_registered(self, name: String, host: String, port: u16) {
        let mut terminate = signal(SignalKind::terminate()).expect("a signal handler");
        let mut interrupt = signal(SignalKind::interrupt()).expect("a signal handler");
        // With an id of our own, a retry replaces the registration instead of adding one.
        let id = uuid::Uuid::new_v4().to_string();
        let registration = json!({
            "service_id": id, "name": name, "host": host, "port": port,
            "ttl_seconds": TTL.as_secs(),
        });
        let heartbeats = async {
            let mut is_registered = false;
            loop {
                match self.renew(&id, &registration, is_registered).await {
                    Ok(()) => is_registered = true,
                    Err(error) => eprintln!("registry: cannot keep {name} registered: {error}"),
                }
                sleep(HEARTBEAT_INTERVAL).await;
            }
        };
        tokio::select! {
            _ = heartbeats => {}
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        let path = format!("/deregister/{id}");
        match self.request(Method::DELETE, &path, None).await {
            Ok(_) => sleep(DRAIN).await,
            Err(error) => eprintln!("registry: cannot deregister {name}: {error}"),
        }
    }

    /// Sends a heartbeat, or registers if the registry does not know the id.
    async fn renew(&self, id: &str, registration: &Value, is_registered: bool) -> Result<()> {
        let path = format!("/heartbeat/{id}");
        if !is_registered || self.request(Method::POST, &path, None).await?.is_none() {
            let done = self.request(Method::POST, "/register", Some(registration));
            done.await?.ok_or("the registration got 404")?;
        }
        Ok(())
    }

    /// Tries each replica twice, until one responds. Returns `None` for a 404.
    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>> {
        let (first, count) = (self.preferred.load(Relaxed), self.urls.len());
        let mut errors = vec![String::new(); count];
        let tries = async {
            for index in (first..first + 2 * count).map(|n| n % count) {
                let url = format!("{}{path}", self.urls[index]);
                match self.send(method.clone(), &url, body).await {
                    Ok(response) => return Some(response),
                    Err(error) => errors[index] = error.to_string(),
                }
                self.preferred.store((index + 1) % count, Relaxed);
                sleep(RETRY_PAUSE).await;
            }
            None
        };
        let response = timeout(REQUEST_TIMEOUT, tries).await.ok().flatten();
        errors.retain(|error| !error.is_empty());
        response.ok_or_else(|| errors.join("; ").into())
    }

    async fn send(&self, method: Method, url: &str, body: Option<&Value>) -> Result<Option<Value>> {
        let mut request = self.http.request(method, url);
        // If any address is https, the token never goes over http.
        if url.starts_with("https:") || !self.has_https {
            if let Some(token) = token()? {
                request = request.bearer_auth(token.trim_start_matches('\u{feff}').trim());
            }
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        // Only the debug format shows the cause, such as an untrusted certificate.
        let response = request.send().await.map_err(|error| format!("{error:?}"))?;
        match response.status() {
            status if status.is_success() => Ok(Some(response.json().await?)),
            StatusCode::NOT_FOUND => Ok(None),
            status => {
                let url = response.url().clone();
                let text = response.text().await?;
                Err(format!("{url}: {status}: {:.300}", text.trim()).into())
            }
        }
    }
}

/// Reads the token for each request, because the file changes when the token rotates.
fn token() -> Result<Option<String>> {
    match setting("SERVICE_REGISTRY_TOKEN") {
        Some(token) => Ok(Some(token)),
        None => file_in("SERVICE_REGISTRY_TOKEN_FILE"),
    }
}

/// Reads the file that a variable names.
fn file_in(variable: &str) -> Result<Option<String>> {
    let text = setting(variable).map(std::fs::read_to_string).transpose();
    Ok(text.map_err(|error| format!("{variable}: {error}"))?)
}

fn setting(variable: &str) -> Option<String> {
    std::env::var(variable).ok().filter(|text| !text.is_empty())
}
