//! The files that a node, the SDK and `lockstepctl` read, as Windows and editors save them.

use std::fs;

use anyhow::Context as _;
use lockstep_harness::cluster::{Protection, READY_LIMIT, with_cluster};

use super::{alone, shell};

type Save = fn(&str) -> Vec<u8>;

const STYLES: [(&str, Save); 5] = [
    ("notepad", |text| windows(text).into_bytes()),
    ("big-endian", |text| {
        let text = windows(text);
        text.encode_utf16().flat_map(u16::to_be_bytes).collect()
    }),
    ("cr", |text| {
        text.trim_end().replace('\n', "\r").into_bytes()
    }),
    ("pasted", |text| {
        let text = format!("\n\n  {}", text.replace('\n', " \n\n  "));
        text.into_bytes()
    }),
    // Last, so that the node has the time to read the token that is appended.
    ("powershell", |text| {
        let text = windows(text);
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }),
];

/// Each is saved into a directory of the style's name.
const FILES: [&str; 12] = [
    "node.toml",
    "pki/keys",
    "pki/ca.crl",
    "pki/ca.crt",
    "pki/ca.key",
    "pki/nodes/node-1.crt",
    "pki/nodes/node-1.key",
    "pki/nodes/rights",
    "pki/nodes/tokens",
    "pki/admin/tls.crt",
    "pki/admin/tls.key",
    "pki/monitor/token",
];

const PREPARE: &str = r#"
    lockstepctl certs revoke pki pki/monitor/tls.crt
    echo 'audit_prefixes = ["audited/"]' >node.toml
    lockstepctl certs init other"#;

/// Runs in the style's directory, whose name is the node's zone.
const USE: &str = r#"
    export LOCKSTEP_CA=ca.crt LOCKSTEP_TOKEN_FILE=token
    lockstepctl whoami | grep monitor
    as() { lockstepctl --token-file '' --cert $1/tls.crt --cert-key $1/tls.key "${@:2}"; }
    as . lock run audited/$STYLE -- true
    eventually grep -q "allowed.*audited/$STYLE" ../node-1.log
    eventually sh -c "lockstepctl -o json node ls | grep '\"$STYLE\"'"
    fails '' as ../pki/monitor whoami
    lockstepctl certs show ca.crt tls.crt | grep client/admin
    lockstepctl certs issue . --client admin --to new
    as new whoami | grep admin
    lockstepctl token new admin --add-to tokens >next
    cp keys more && lockstepctl encryption keygen more && grep -Ff ../pki/keys more"#;

/// `cat` leaves a byte order mark, or no line break, before the second certificate.
const JOINED: &str = r#"
    for style in notepad cr; do
        { printf %s "$(cat other/ca.crt)"; cat $style/ca.crt; } >both.crt
        lockstepctl --ca both.crt whoami
    done
    eventually lockstepctl --token-file powershell/next whoami
    tail -c +3 powershell/token >wide
    fails 'save the file as UTF-8' lockstepctl --token-file wide whoami
    printf '\n\nm\xfcller\n' >latin
    fails 'line 3 is not text in UTF-8' lockstepctl --token-file latin whoami"#;

const MISCONFIGURED: &str = r#"
    printf 'shrads = 3\nzoen = "a"\n' >wrong.toml
    if LOCKSTEP_SHARDS=four LOCKSTEP_HEARTBEAT_MS=soon LOCKSTEP_LOG_FORMAT=xml lockstep-node serve --config wrong.toml 2>said
    then false; fi
    for words in shrads zoen wrong.toml LOCKSTEP_SHARDS LOCKSTEP_HEARTBEAT_MS log_format; do grep -q $words said; done
    cat said >&2"#;

fn windows(text: &str) -> String {
    format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_file_means_the_same_however_it_was_saved() -> anyhow::Result<()> {
    let options = alone("test-files", Protection::Encrypted).with_env("LOCKSTEP_CONFIG", "");
    with_cluster(options, READY_LIMIT * 4, async |cluster| {
        shell(cluster, PREPARE).await?;
        for (style, save) in STYLES {
            let dir = cluster.dir().join(style);
            fs::create_dir(&dir)?;
            for file in FILES {
                let name = file.rsplit('/').next().context("a name")?;
                let text = fs::read_to_string(cluster.dir().join(file))?;
                fs::write(dir.join(name), save(&text))?;
            }
            fs::write(dir.join("zone"), save(style))?;
        }
        for (style, _) in STYLES {
            let path = |name| cluster.dir().join(style).join(name).display().to_string();
            let [dir, config, keys, zone] = ["", "node.toml", "keys", "zone"].map(path);
            let env = [
                ("LOCKSTEP_TLS_DIR", &*dir),
                ("LOCKSTEP_AUTH_DIR", &*dir),
                ("LOCKSTEP_CONFIG", &*config),
                ("LOCKSTEP_ENCRYPTION_KEY_FILE", &*keys),
                ("LOCKSTEP_ZONE", ""),
                ("LOCKSTEP_ZONE_FILE", &*zone),
            ];
            cluster.kill(0).await?;
            cluster.spawn_with(0, &env)?;
            cluster.wait_ready(0).await.context(style)?;
            shell(cluster, &format!("STYLE={style}; cd $STYLE{USE}")).await?;
        }
        shell(cluster, JOINED).await?;
        shell(cluster, MISCONFIGURED).await.map(drop)
    })
    .await
}
