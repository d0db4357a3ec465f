//! The evaluation of deferred requests: reads, watches, reports and some of the administration.

use polyarch_model::api::admin::Command;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::api::state::StateRequest;
use polyarch_model::api::users::NewToken;
use polyarch_model::api::watch::WatchRequest;
use polyarch_model::api::{Admin, Execution, Read, Refusal, Report, Request, RequestClass, Response};
use polyarch_protocol::{Input, RequestTag, size_limit_of};
use tokio::time::Instant;

use super::{Pipeline, Transport};
use crate::channels::ToDriver;
use crate::live::Counted;
use crate::reads::{Step, survey};
use crate::service::Service;
use crate::service::redis::is_script_kill;
use crate::tasks::blocking;
use crate::telemetry::events::active_alarm;

impl<T: Transport> Pipeline<T> {
    pub(super) async fn watch(&mut self, request: &WatchRequest) -> Result<Response, Refusal> {
        let _counted = Counted::new(&self.client.usage.streams);
        tokio::select! {
            biased;
            // No request is with the driver, so this returns only when the driver has ended.
            _ = self.answers.recv() => Err(Refusal::Stopping),
            () = self.transport.abandoned() => {
                self.watcher = None;
                Err(Refusal::Stopping)
            }
            result = self.service.live.watch(request, &mut self.watcher, &mut self.permissions) => result,
        }
    }

    pub(super) async fn follow_state(&mut self, request: &StateRequest) -> Result<Response, Refusal> {
        let _counted = Counted::new(&self.client.usage.streams);
        let page = tokio::select! {
            biased;
            // As for a watch, this returns only when the driver has ended.
            _ = self.answers.recv() => return Err(Refusal::Stopping),
            () = self.transport.abandoned() => return Err(Refusal::Stopping),
            page = self.service.live.follow_state(request, &mut self.follower, &mut self.permissions) => page?,
        };
        Ok(Response::State(Box::new(page)))
    }

    /// Evaluates a deferred request. Before a slow one, it sends the responses that are queued.
    pub(super) async fn evaluate(
        &mut self,
        request: Request,
        class: RequestClass,
        since: Instant,
    ) -> Result<Result<Response, Refusal>, String> {
        if self.answers.is_closed() {
            // Queued scans must not keep a stopping node's store open.
            return Ok(Err(Refusal::Stopping));
        }
        // Access may have been revoked while the request waited.
        if let Err(refusal) = self.service.authorize(self.permissions.current(), &request, class) {
            self.audits.reject(&request, &refusal);
            return Ok(Err(refusal));
        }
        if class.execution != Execution::Published {
            self.transport.flush().await?;
            return Ok(self.run_deferred(request).await);
        }
        let is_kill = is_script_kill(&request);
        let result = match request {
            Request::Redis(commands) if is_kill => {
                let Service { redis, view, .. } = &*self.service;
                Ok(redis.kill_script(&commands, self.permissions.current(), view).await)
            }
            Request::Redis(commands) => self.read_commands(commands).await,
            Request::Read(Read::Query(query)) => {
                self.transport.flush().await?;
                let permissions = self.permissions.current().clone();
                self.service
                    .indexes
                    .clone()
                    .query(*query, &permissions)
                    .await
                    .map(|page| Response::Query(Box::new(page)))
            }
            Request::Read(read) => match self.service.reads.read(read) {
                Ok(Step::Done(reply)) => Ok(reply),
                Ok(Step::Range(read)) => {
                    self.transport.flush().await?;
                    self.service.reads.clone().read_range(read, self.permissions.current().clone()).await
                }
                Err(refusal) => Err(refusal),
            },
            Request::Write(_) | Request::Admin(_) => Err(RequestError::Unsupported.into()),
        };
        self.service.meters.latencies.reads.note(since.elapsed());
        Ok(result)
    }

    /// Evaluates a deferred request that needs the driver or a blocking thread.
    async fn run_deferred(&mut self, request: Request) -> Result<Response, Refusal> {
        let audited = self.audits.begin(&request);
        let result = match request {
            // No read is audited.
            Request::Read(Read::Report(report)) => return self.report(report).await,
            Request::Admin(admin) => self.administer(admin).await,
            // Their classes lead to other handlers.
            Request::Read(_) | Request::Write(_) | Request::Redis(_) => Err(RequestError::Unsupported.into()),
        };
        if let Some(audited) = audited {
            audited.finish(result.as_ref());
        }
        result
    }

    async fn administer(&mut self, admin: Admin) -> Result<Response, Refusal> {
        let service = self.service.clone();
        let tag = self.take_tag();
        match admin {
            Admin::Command { command, timeout_ms } => self.run_command(tag, *command, timeout_ms).await,
            Admin::ChangeUser { name, change } => {
                let (update, token) = service.access.user_update(*change).await?;
                match (self.call_driver(Input::UpdateUser(tag, name, update.into()).into()).await?, token) {
                    (Response::Written(written), Some((id, secret))) => {
                        Ok(Response::Token(NewToken::new(id, secret, written).into()))
                    }
                    (response, _) => Ok(response),
                }
            }
            Admin::SetFieldRules { keyspace, rules } => {
                let check = move || Ok((service.reads.rule_checks().check_field_rules(&keyspace, rules)?, keyspace));
                let (rules, keyspace) = blocking(check).await?;
                self.call_driver(Input::SetFieldRules(tag, keyspace, rules).into()).await
            }
            // Its entry in the audit trail is its only effect.
            Admin::AuditUndo(_) => Ok(Response::Done),
            // These go to the driver immediately.
            Admin::CreateKeyspace { .. }
            | Admin::ChangeMember { .. }
            | Admin::SetTopology(_)
            | Admin::CutLink { .. }
            | Admin::HealLink { .. }
            | Admin::RetryOrigin(_) => Err(RequestError::Unsupported.into()),
        }
    }

    async fn report(&mut self, report: Report) -> Result<Response, Refusal> {
        let service = self.service.clone();
        let tag = self.take_tag();
        match report {
            Report::Status => self.call_driver(Input::Status(tag).into()).await,
            Report::Condition => self.call_driver(Input::Condition(tag).into()).await,
            Report::Alarms => self.alarms(tag).await,
            Report::Events { limit } => self.call_driver(ToDriver::Events(tag, limit as usize)).await,
            Report::Coordination => self.call_driver(Input::Coordination(tag).into()).await,
            Report::Placements => Ok(Response::Placements(service.placements.views())),
            Report::Certificates => {
                let view = service.access.certificates.view(&service.scope.root_catalog.borrow());
                Ok(Response::Certificates(Box::new(view)))
            }
            Report::Disk => blocking(move || Ok(Response::Disk(Box::new(service.host.disk())))).await,
            Report::Digest => self.call_driver(Input::Digest(tag).into()).await,
            Report::Users => Ok(Response::Users(service.view.published().catalog.users().views())),
            Report::Logins => Ok(Response::Logins(service.scope.clients.report(&service.view.published().catalog))),
            Report::Audit(query) => {
                let trail = service.access.audit.clone();
                let unreadable = |error: std::io::Error| Refusal::Unreadable(format!("the audit trail: {error}"));
                blocking(move || trail.read(&query).map_err(unreadable)).await.map(Response::Audit)
            }

            Report::ChainHash(dot) => self.call_driver(ToDriver::ChainHash(tag, dot)).await,
            Report::LogStart => Ok(Response::LogStart(service.reads.log.complete_after().into())),
            Report::ShortHistory => Ok(Response::ShortHistory(*service.view.short_history.read())),
            Report::FindWrites(query) => {
                let permissions = self.permissions.current().clone();
                let _turn = service.reads.scan_turn(&self.client).await;
                let page = blocking(move || service.log_searches.page(&service.reads, &query, &permissions)).await?;
                Ok(Response::FoundWrites(Box::new(page)))
            }

            Report::Conflicts(query) => {
                let permissions = self.permissions.current().clone();
                let page = blocking(move || service.conflicts.list(*query, &permissions)).await?;
                Ok(Response::Conflicts(Box::new(page)))
            }
            Report::ConflictValue(query) => blocking(move || service.conflicts.value(&query)).await,
            Report::ConflictRates => self.call_driver(Input::ConflictRates(tag).into()).await,

            Report::Ranges { keyspace } => self.call_driver(Input::Ranges(tag, keyspace).into()).await,
            Report::SizeLimit { keyspace } => {
                size_limit_of(&service.view.published().catalog, &keyspace).map(Response::SizeLimit)
            }
            Report::Sequence { keyspace } => {
                let found = service.view.resolve(&keyspace)?;
                Ok(Response::Sequence(found.catalog.sequence(found.keyspace)))
            }
            Report::Schema { keyspace } => {
                Ok(Response::Schema(KeyspaceSchema::of(&service.view.published().catalog, &keyspace).map(Box::new)))
            }
            Report::Sites(request) => service.site_request(*request, self.permissions.current()).await,
            Report::Required { keyspace } => {
                let found = service.view.resolve(&keyspace)?;
                Ok(Response::Required(found.declarations().required.patterns().to_vec()))
            }
            Report::Indexes { keyspace } => {
                service.indexes.report(keyspace.as_deref(), self.permissions.current()).map(Response::Indexes)
            }
            Report::Survey(survey) => {
                let _turn = service.reads.scan_turn(&self.client).await;
                let page = blocking(move || survey::survey(&service.reads, &survey)).await?;
                Ok(Response::Survey(Box::new(page)))
            }
            Report::Rules(query) => {
                blocking(move || service.reads.rule_checks().query_rules(*query)).await.map(Response::Rules)
            }
            Report::CheckMergeRule { rule, keyspace } => {
                blocking(move || service.reads.rule_checks().check_merge_rule(&rule, &[], keyspace.as_deref())).await?;
                Ok(Response::Done)
            }
        }
    }

    async fn alarms(&mut self, tag: RequestTag) -> Result<Response, Refusal> {
        let service = &self.service;
        let mut alarms =
            [service.indexes.alarms(), service.scope.clients.alarms(), service.redis.script_runs.alarms()].concat();
        if service.scope.placement.is_none() {
            alarms = [service.access.certificates.alarms(), service.placements.alarms(), alarms].concat();
            alarms.extend(service.host.addresses.alarms());
            alarms.extend(service.machine_alarms());
            alarms.extend(service.upgrade_alarm());
        }
        if service.redis.script_runs.is_held_up() {
            return Ok(Response::Alarms(alarms.iter().map(active_alarm).collect()));
        }
        self.call_driver(ToDriver::Alarms(tag, alarms)).await
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    async fn run_command(&mut self, tag: RequestTag, command: Command, timeout_ms: u32) -> Result<Response, Refusal> {
        let service = self.service.clone();
        match command {
            Command::DefineRule { .. } | Command::AssignRule { .. } | Command::Ensure { .. } => {
                let command = blocking(move || service.reads.rule_checks().check_rule_command(command)).await?;
                self.call_driver(Input::Administer(tag, command, timeout_ms).into()).await
            }
            Command::TryWrite { mut login, commit } => {
                service.complete_login(&mut login, &commit)?;
                self.call_driver(Input::Administer(tag, Command::TryWrite { login, commit }, timeout_ms).into()).await
            }
            Command::CreatePlacement(_) | Command::ErasePlacement { .. } => service.placements.change(command).await,
            Command::FinishUpgrade { without } => {
                tokio::select! {
                    biased;
                    // As for a watch, this returns only when the driver has ended.
                    _ = self.answers.recv() => return Err(Refusal::Stopping),
                    checked = service.check_finish(&without, timeout_ms) => checked?,
                }
                self.call_driver(Input::Administer(tag, Command::FinishUpgrade { without }, timeout_ms).into()).await
            }
            // These go to the driver immediately.
            Command::ListPlacements
            | Command::GetSizeLimit { .. }
            | Command::UndefineRule { .. }
            | Command::UnassignRule { .. }
            | Command::Require { .. }
            | Command::AddIndex { .. }
            | Command::RemoveIndex { .. }
            | Command::CreateRequiring { .. }
            | Command::Confirm { .. }
            | Command::Drop { .. }
            | Command::Truncate { .. }
            | Command::Rename { .. }
            | Command::Alter { .. }
            | Command::Quiesce { .. }
            | Command::Release(_)
            | Command::Barrier { .. }
            | Command::Create { .. }
            | Command::SetRanges { .. }
            | Command::MoveRange { .. }
            | Command::SetPolicy { .. }
            | Command::Pin { .. }
            | Command::SkipIds { .. }
            | Command::ClaimInvitation { .. }
            | Command::Renew(_)
            | Command::RecordSite(_)
            | Command::RecordRevokedMachine(_)
            | Command::AbandonMachines(_)
            | Command::Restrict(_)
            | Command::AdvertiseSite { .. }
            | Command::Reclaim { .. }
            | Command::ResetTimestamps { .. }
            | Command::CreateCertified { .. }
            | Command::SetVoters { .. }
            | Command::Revoke(_)
            | Command::SetBlocked { .. }
            | Command::SetHistory { .. }
            | Command::SetGuard { .. }
            | Command::SetStrict { .. }
            | Command::CreateDatabase(_)
            | Command::SetSizeLimit { .. }
            | Command::CertifyDatabase(_)
            | Command::CancelConversion(_)
            | Command::ContinueConversion(_)
            | Command::Advertise { .. } => Err(RequestError::Unsupported.into()),
            _ => Err(RequestError::Unsupported.into()),
        }
    }

    pub(super) async fn call_driver(&mut self, message: ToDriver) -> Result<Response, Refusal> {
        if self.service.view.stalls.is_stuck() {
            return Err(Refusal::Stuck);
        }
        self.service.driver.send(message).map_err(|_| Refusal::Stopping)?;
        // All earlier requests are answered and all later writes wait, so the next answer is to this request.
        let answer = self.answers.recv().await.and_then(|mut answers| answers.pop());
        answer.map_or(Err(Refusal::Stopping), |(_, result)| result)
    }
}
