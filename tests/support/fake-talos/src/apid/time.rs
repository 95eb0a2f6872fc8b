//! `TimeService` on a simulated machine.

use ichor_talos::proto::time::time_service_server::TimeService;
use ichor_talos::proto::time::{Time, TimeRequest, TimeResponse};
use serde_json::json;
use tonic::{Request, Response, Status, async_trait};

use super::{Access, Apid};
use crate::network;

#[async_trait]
impl TimeService for Apid {
    async fn time_check(
        &self,
        request: Request<TimeRequest>,
    ) -> Result<Response<TimeResponse>, Status> {
        let server = request.get_ref().server.clone();
        let written = json!({ "server": server });
        self.call(
            "TimeCheck",
            Access::Read,
            &request,
            written,
            |_| async move {
                if !network::tells_time(&server) {
                    let why = format!("error querying NTP server {server:?}: no such host");
                    return Err(Status::unknown(why));
                }
                let time = Time {
                    server,
                    ..Time::default()
                };
                Ok(TimeResponse {
                    messages: vec![time],
                })
            },
        )
        .await
    }
}
