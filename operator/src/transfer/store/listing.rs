//! Checks that the answer to a listing of S3 or Google comes from a store.
//!
//! Invariant: a web page never counts as an empty list. object_store alone would read any XML or HTML as one, even the
//! page of a proxy or of a web console. A restore of the `latest` backup would then start the cluster empty.

use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpService, ReqwestConnector,
    },
};

/// A listing has one of these. Some compatible services give the root element another name.
const ELEMENTS: [&str; 2] = ["<ListBucketResult", "<IsTruncated>"];

#[derive(Debug, thiserror::Error)]
#[error("the endpoint does not answer like a store: check the endpoint and the proxy")]
struct NoListing;

/// Makes HTTP clients that check listings.
#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(Checked(client)))
    }
}

#[derive(Debug)]
struct Checked(HttpClient);

#[tonic::async_trait]
impl HttpService for Checked {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        let is_listing = query.split('&').any(|pair| pair == "list-type=2");
        let response = self.0.execute(request).await?;
        if !is_listing || !response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = body.bytes().await?;
        let text = String::from_utf8_lossy(&body).into_owned();
        if !ELEMENTS.iter().any(|element| text.contains(element)) {
            return Err(HttpError::new(HttpErrorKind::Decode, NoListing));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}
