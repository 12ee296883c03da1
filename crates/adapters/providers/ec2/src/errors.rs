//! Classifies the errors of EC2, and says what the user can do about them.

use muster_aws::{AwsError, Xml};
use muster_http_api::{HttpError, Response, Verdict};
use muster_provider::{ProviderError, Status};
use muster_stdx::chain;

const THROTTLED: [&str; 7] = [
    "RequestLimitExceeded",
    "Throttling",
    "ThrottlingException",
    "RequestThrottled",
    "EC2ThrottledException",
    "SlowDown",
    "BandwidthLimitExceeded",
];
/// Another instance type or zone may succeed.
const NO_CAPACITY: [&str; 6] = [
    "InsufficientInstanceCapacity",
    "InsufficientHostCapacity",
    "InsufficientFreeAddressesInSubnet",
    "UnfulfillableCapacity",
    "Unsupported",
    "SpotMaxPriceTooLow",
];
/// These end when another resource has changed its state.
const BUSY: [&str; 7] = [
    "IncorrectInstanceState",
    "IncorrectState",
    "DependencyViolation",
    "InvalidGroup.InUse",
    "InvalidNetworkInterface.InUse",
    "InvalidIPAddress.InUse",
    "VolumeInUse",
];
const BAD_KEYS: [&str; 5] =
    ["AuthFailure", "RequestExpired", "SignatureDoesNotMatch", "ExpiredToken", "InvalidClientTokenId"];

#[derive(Debug)]
pub(crate) struct ApiError {
    /// Empty if EC2 has not answered with one.
    pub(crate) code: String,
    pub(crate) error: ProviderError,
}

impl From<ApiError> for ProviderError {
    fn from(failed: ApiError) -> Self {
        failed.error
    }
}

impl ApiError {
    pub(crate) fn of_response(action: &'static str, response: &Response) -> Self {
        let answer = Xml::parse(&response.text()).unwrap_or_default();
        let text = |name| answer.find(name).map_or("", |found| found.text(""));
        let code = text("Code").trim_start_matches("Client.").trim_start_matches("Server.");
        // What follows is a kilobyte for AWS's own decoder, or the signed request with its session token.
        let reason = text("Message").split(" Encoded authorization").next().and_then(|text| text.lines().next());
        let message = match code {
            "" => format!("the endpoint answered {}", response.status),
            code => format!("{code}: {}", reason.unwrap_or_default()),
        };
        let is_failing = response.status.is_server_error() && !NO_CAPACITY.contains(&code);
        let status = if THROTTLED.contains(&code) || response.status == 429 {
            Status::Throttled
        } else if is_failing || BUSY.contains(&code) || code == "RequestTimeout" {
            Status::Temporary
        } else {
            Status::Permanent
        };
        let hint = hint(code, action, &message);
        let error = ProviderError { status, ..ProviderError::permanent(action, message) }.hint(hint);
        Self { code: code.to_owned(), error }
    }

    pub(crate) fn unanswered(action: &'static str, error: impl Into<AwsError>) -> Self {
        let error = error.into();
        let new = if error.is_temporary() { ProviderError::temporary } else { ProviderError::permanent };
        Self { code: String::new(), error: new(action, chain(&error)).hint(error.hint()) }
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.code.ends_with("NotFound") || self.code.ends_with("Malformed")
    }

    pub(crate) fn lacks_capacity(&self) -> bool {
        NO_CAPACITY.contains(&self.code.as_str())
    }

    pub(crate) fn refuses_keys(&self) -> bool {
        BAD_KEYS.contains(&self.code.as_str())
    }

    pub(crate) fn is_forbidden(&self) -> bool {
        self.code == "UnauthorizedOperation"
    }

    /// Other clouds implement only a part of the API.
    pub(crate) fn is_unknown_action(&self) -> bool {
        matches!(self.code.as_str(), "InvalidAction" | "UnsupportedOperation" | "NotImplemented")
    }

    /// Whether EC2 has examined the request and created nothing, neither now nor for an earlier one with the same token.
    pub(crate) fn is_refusal(&self) -> bool {
        !(self.code.is_empty() || self.error.is_temporary() || self.refuses_keys() || self.is_forbidden())
    }
}

/// Every call may be repeated: those that create something have a client token or a unique name.
pub(crate) fn classify(result: &Result<Response, HttpError>) -> Verdict {
    match result {
        Ok(response) if !response.status.is_success() => match ApiError::of_response("", response).error.status {
            Status::Throttled => Verdict::Throttled,
            Status::Temporary if response.status.is_server_error() => Verdict::Retry,
            Status::Temporary | Status::Permanent => Verdict::Final,
        },
        Err(error) if error.is_temporary() => Verdict::Retry,
        _ => Verdict::Final,
    }
}

fn hint(code: &str, action: &str, message: &str) -> String {
    match code {
        "UnauthorizedOperation" if action == "RunInstances" => {
            "allow `ec2:RunInstances` in the policy of these credentials; an organisation may also require `encrypted: true`, or tags"
        }
        "UnauthorizedOperation" => return format!("allow `ec2:{action}` in the policy of these credentials"),
        "VcpuLimitExceeded" | "InstanceLimitExceeded" | "MaxSpotInstanceCountExceeded" => {
            "use fewer or smaller machines, or request a higher quota in the console of Service Quotas"
        }
        "InvalidParameterCombination" if message.contains("Free Tier") => {
            "the account's free plan allows only a few types and images: use `size: t3.small`, or upgrade the plan"
        }
        "InvalidInstanceType" => "check `size` and `instance_type`",
        "OptInRequired" => "enable the region for the account, or subscribe to the image",
        "PendingVerification" => "wait until AWS has verified the new account",
        "OperationNotPermitted" => "switch off the machine's termination or stop protection in the console of EC2",
        "" => "check `endpoint` and `region`",
        code if BAD_KEYS.contains(&code) => {
            "the keys are wrong or have expired, or the region is not enabled for the account"
        }
        code if NO_CAPACITY.contains(&code) => {
            "try again later, or list alternatives in `instance_type`, `zone` or `subnet`"
        }
        code if code.starts_with("Invalid") => "check the settings below `ec2:`; ids are valid in one region only",
        _ => "",
    }
    .to_owned()
}
