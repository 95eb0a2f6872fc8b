//! Admits writes with the shipped ValidatingAdmissionPolicy and webhook configuration.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex};

use cel::extractors::This;
use cel::parser::PrattParser;
use cel::{Context, Env, IdedExpr};
use http_body_util::BodyExt as _;
use ichor_api::names;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use super::access::{Access, User, shipped};
use super::select::{items, text};
use super::store::Failure;

static POLICY: LazyLock<Value> = LazyLock::new(|| shipped("base/policy.yaml")[0]["spec"].take());
static WEBHOOKS: LazyLock<Value> =
    LazyLock::new(|| shipped("base/webhook.yaml")[0]["webhooks"].take());

/// Decides on an `AdmissionRequest`. `server` is absent while no agent runs.
pub async fn admit(
    user: User,
    request: &Value,
    server: Option<axum::Router>,
) -> Result<(), Failure> {
    for webhook in apply_policy(user, request)? {
        let name = &webhook["name"];
        let Some(server) = server.clone() else {
            if webhook["failurePolicy"] == "Ignore" {
                continue;
            }
            let message = format!(
                "Internal error occurred: failed calling webhook {name}: no endpoints available"
            );
            return Err(Failure::new(500, "InternalError", message));
        };
        let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request});
        let call = http::Request::post(text(&webhook["clientConfig"]["service"]["path"]));
        let response = server.oneshot(call.body(review.to_string()).unwrap()).await;
        let body = response.unwrap().into_body().collect().await.unwrap();
        let review: Value = serde_json::from_slice(&body.to_bytes()).unwrap();
        if review["response"]["allowed"] != true {
            let status = &review["response"]["status"];
            let message = format!(
                "admission webhook {name} denied the request: {}",
                text(&status["message"])
            );
            let code = status["code"].as_u64().unwrap().try_into().unwrap();
            return Err(Failure::new(code, text(&status["reason"]), message));
        }
    }
    Ok(())
}

/// Enforces the policy, and returns the webhooks that match the request.
fn apply_policy(user: User, request: &Value) -> Result<Vec<&'static Value>, Failure> {
    let mut context = context(user, request);
    let matches = |context: &Context<'_, '_>, rules: &Value, conditions: &Value| {
        items(rules).iter().any(|rule| {
            items(&rule["operations"]).contains(&request["operation"])
                && items(&rule["resources"]).contains(&request["resource"]["resource"])
        }) && items(conditions)
            .iter()
            .all(|condition| holds(context, condition))
    };
    if matches(
        &context,
        &POLICY["matchConstraints"]["resourceRules"],
        &POLICY["matchConditions"],
    ) {
        let mut variables = HashMap::new();
        for variable in items(&POLICY["variables"]) {
            variables.insert(
                text(&variable["name"]),
                evaluate(&context, &variable["expression"]),
            );
            context.add_variable_from_value("variables", variables.clone());
        }
        let mut rules = items(&POLICY["validations"]).iter();
        if let Some(broken) = rules.find(|rule| !holds(&context, rule)) {
            let cel::Value::String(cause) = evaluate(&context, &broken["messageExpression"]) else {
                panic!("the message is not a string: {broken}");
            };
            let message = format!(
                "ValidatingAdmissionPolicy 'ichor' with binding 'ichor' denied request: {cause}"
            );
            let code = if broken["reason"] == "Forbidden" {
                403
            } else {
                422
            };
            return Err(Failure::new(code, text(&broken["reason"]), message));
        }
    }
    let webhooks = items(&WEBHOOKS).iter();
    Ok(webhooks
        .filter(|hook| matches(&context, &hook["rules"], &hook["matchConditions"]))
        .collect())
}

/// The variables of an expression. In `authorizer`, a resource is the string `GROUP/RESOURCE`.
fn context(user: User, request: &Value) -> Context<'static, 'static> {
    type Text = Arc<String>;
    static ENVIRONMENT: LazyLock<Arc<Env>> = LazyLock::new(|| {
        let mut environment = Env::stdlib();
        environment.add_extension(cel::extensions::strings).unwrap();
        Arc::new(environment)
    });
    let mut context = Context::with_env(ENVIRONMENT.clone());
    let resource = format!(
        "{}/{}",
        names::GROUP,
        text(&request["resource"]["resource"])
    );
    let mut attributes = request.clone();
    for name in ["object", "oldObject"] {
        context.add_variable(name, attributes[name].take()).unwrap();
    }
    context.add_variable("request", &attributes).unwrap();
    context
        .add_variable("authorizer", json!({"requestResource": resource}))
        .unwrap();
    let check = move |This(resource): This<Text>, verb: Text| {
        let (group, resource) = resource.split_once('/').unwrap();
        let (namespace, name) = (text(&attributes["namespace"]), text(&attributes["name"]));
        user.may(Access {
            verb: &verb,
            group,
            resource,
            namespace,
            name,
        })
    };
    context.add_function("check", check).unwrap();
    context
        .add_function("group", |_: This<cel::Value>, group: Text| group)
        .unwrap();
    context
        .add_function("resource", |This(group): This<Text>, name: Text| {
            format!("{group}/{name}")
        })
        .unwrap();
    context
        .add_function("allowed", |This(is_allowed): This<bool>| is_allowed)
        .unwrap();
    context
}

fn holds(context: &Context<'_, '_>, rule: &Value) -> bool {
    evaluate(context, &rule["expression"]) == cel::Value::Bool(true)
}

fn evaluate(context: &Context<'_, '_>, source: &Value) -> cel::Value {
    static PARSED: LazyLock<Mutex<HashMap<String, Arc<IdedExpr>>>> = LazyLock::new(Mutex::default);
    let source = text(source);
    let parse = || {
        Arc::new(
            PrattParser::new()
                .enable_optional_syntax(true)
                .parse(source)
                .unwrap(),
        )
    };
    let expression = PARSED
        .lock()
        .unwrap()
        .entry(source.to_owned())
        .or_insert_with(parse)
        .clone();
    context.resolve(&expression).expect(source)
}
