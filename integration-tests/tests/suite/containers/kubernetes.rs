//! Reads manifests for Kubernetes, and prepares their volumes as a kubelet does.
//!
//! A pod has init containers and one more container. If that has a port named `client`, it is a broker without a login
//! there.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::checkout::package_folder;
use serde::Deserialize;
use serde_yaml::Value;

use super::deployment::{
    Awaited, Container, Deployment, Mount, OWN_ADDRESS, Source, is_ours, yaml_files,
};

const DOMAIN: &str = "default.svc.cluster.local";
/// The folder with the current files of a ConfigMap or Secret.
const VERSION: &str = "..2026_01_01_00_00_00.000000001";

/// The files in the folder `kubernetes`.
pub(super) fn samples() -> Result<Vec<Deployment>> {
    let files = yaml_files(&package_folder().join("kubernetes"))?;
    files
        .iter()
        .map(|file| read(file).with_context(|| file.display().to_string()))
        .collect()
}

fn read(file: &Path) -> Result<Deployment> {
    let content = fs::read_to_string(file)?;
    let objects = serde_yaml::Deserializer::from_str(&content).map(Value::deserialize);
    let manifest = Manifest(objects.collect::<Result<_, _>>()?);
    let mut deployment = Deployment::new(file.display().to_string())?;
    for owner in &manifest.0 {
        if !["StatefulSet", "Deployment", "Job"].contains(&text(&owner["kind"]).as_str()) {
            continue;
        }

        for index in 0..owner["spec"]["replicas"].as_u64().unwrap_or(1) {
            let name = format!("{}-{index}", text(&owner["metadata"]["name"]));
            let pod = Pod {
                manifest: &manifest,
                owner,
                name,
                index,
                storage: deployment.storage().to_owned(),
            };

            deployment.containers.extend(pod.containers()?);
        }
    }

    deployment.keeps_records = deployment.storage().join("claims").exists();
    Ok(deployment)
}

/// A scalar as text. A missing one is empty.
fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => String::new(),
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_sequence().map_or(&[], Vec::as_slice)
}

fn words(value: &Value) -> Vec<String> {
    items(value).iter().map(text).collect()
}

fn id(value: &Value) -> Option<u32> {
    value.as_u64().and_then(|id| u32::try_from(id).ok())
}

/// Replaces each `$(NAME)` by the value of that variable.
fn expand(text: &str, variables: &[(String, String)]) -> String {
    variables
        .iter()
        .rev()
        .fold(text.to_owned(), |text, (name, value)| {
            text.replace(&format!("$({name})"), value)
        })
}

/// The objects in a file.
struct Manifest(Vec<Value>);

impl Manifest {
    fn of_kind(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| object["kind"] == kind)
    }

    /// The entries of a ConfigMap or Secret.
    fn entries(&self, kind: &str, name: &Value) -> Result<BTreeMap<String, String>> {
        let object = self
            .of_kind(kind)
            .find(|object| object["metadata"]["name"] == *name);
        let object = object.with_context(|| format!("there is no {kind} {}", text(name)))?;

        Ok(serde_yaml::from_value(
            object[if kind == "Secret" {
                "stringData"
            } else {
                "data"
            }]
            .clone(),
        )?)
    }

    fn entry(&self, kind: &str, reference: &Value) -> Result<String> {
        let key = text(&reference["key"]);
        self.entries(kind, &reference["name"])?
            .remove(&key)
            .with_context(|| format!("there is no key {key}"))
    }

    /// The variables that every container gets for the services with an address.
    fn service_links(&self) -> Vec<(String, String)> {
        let links = |service: &Value| {
            let name = text(&service["metadata"]["name"])
                .to_uppercase()
                .replace('-', "_");
            let port = text(&service["spec"]["ports"][0]["port"]);

            [
                (format!("{name}_SERVICE_HOST"), "10.96.0.7".to_owned()),
                (format!("{name}_PORT"), format!("tcp://10.96.0.7:{port}")),
                (
                    format!("{name}_PORT_{port}_TCP"),
                    format!("tcp://10.96.0.7:{port}"),
                ),
                (format!("{name}_SERVICE_PORT"), port),
            ]
        };

        self.of_kind("Service")
            .filter(|service| service["spec"]["clusterIP"] != "None")
            .flat_map(links)
            .collect()
    }
}

struct Pod<'a> {
    manifest: &'a Manifest,
    /// The StatefulSet, Deployment or Job.
    owner: &'a Value,
    name: String,
    index: u64,
    storage: PathBuf,
}

impl Pod<'_> {
    fn spec(&self) -> &Value {
        &self.owner["spec"]["template"]["spec"]
    }

    fn group_of_volumes(&self) -> Option<u32> {
        id(&self.spec()["securityContext"]["fsGroup"])
    }

    /// Each container waits for the one before it.
    fn containers(&self) -> Result<Vec<Container>> {
        let [main] = items(&self.spec()["containers"]) else {
            bail!("{} needs exactly one container", self.name)
        };

        let volumes = self.create_volumes()?;
        let mut containers: Vec<Container> = Vec::new();
        for spec in items(&self.spec()["initContainers"]).iter().chain([main]) {
            let awaited = containers
                .last()
                .map(|before| (before.name.clone(), Awaited::Success))
                .into_iter()
                .collect();
            containers.push(Container {
                awaited,
                ..self.container(spec, &volumes)?
            });
        }

        if self.owner["kind"] != "Job"
            && let Some(node) = containers.last_mut()
        {
            node.is_node = true;
            node.addresses = self.addresses();
            node.client_address =
                port(main, &"client".into()).map(|port| format!("{}:{port}", node.addresses[0]));
        }

        Ok(containers)
    }

    /// The names of the pod, and for the first one, those of the services that lead to it.
    fn addresses(&self) -> Vec<String> {
        let mut names = Vec::new();

        if let Some(service) = self.owner["spec"]["serviceName"].as_str() {
            names.push(format!("{}.{service}", self.name));
        }

        let labels = &self.owner["spec"]["template"]["metadata"]["labels"];
        let services = self
            .manifest
            .of_kind("Service")
            .filter(|service| service["spec"]["selector"] == *labels);
        if self.index == 0 {
            names.extend(services.map(|service| text(&service["metadata"]["name"])));
        }

        names
            .into_iter()
            .flat_map(|name| [format!("{name}.{DOMAIN}"), name])
            .chain([self.name.clone()])
            .collect()
    }

    fn container(
        &self,
        spec: &Value,
        volumes: &BTreeMap<String, (PathBuf, bool)>,
    ) -> Result<Container> {
        ensure!(
            is_ours(&text(&spec["image"])),
            "only Kafka's images can run"
        );

        let variables = self.variables(spec)?;
        let expanded = |list: &Value| {
            words(list)
                .iter()
                .map(|word| expand(word, &variables))
                .collect()
        };

        let security = |name: &str| {
            id(&spec["securityContext"][name]).or(id(&self.spec()["securityContext"][name]))
        };
        let probes = ["startupProbe", "readinessProbe", "livenessProbe"].map(|name| spec.get(name));
        let mounts = items(&spec["volumeMounts"])
            .iter()
            .map(|mount| self.mount(mount, volumes));

        Ok(Container {
            name: format!("{}/{}", self.name, text(&spec["name"])),
            hostname: self.name.clone(),
            entrypoint: expanded(&spec["command"]),
            command: expanded(&spec["args"]),
            user: format!(
                "{}:{}",
                security("runAsUser").unwrap_or(1000),
                security("runAsGroup").unwrap_or(0)
            ),
            further_group: self.group_of_volumes(),
            is_read_only: spec["securityContext"]["readOnlyRootFilesystem"] == true,
            mounts: mounts.collect::<Result<_>>()?,
            checks: probes
                .into_iter()
                .flatten()
                .map(|probe| command_of_probe(spec, probe))
                .collect::<Result<_>>()?,
            stop: spec["lifecycle"]["preStop"]
                .get("exec")
                .map(|exec| words(&exec["command"])),
            variables,
            ..Container::default()
        })
    }

    fn variables(&self, spec: &Value) -> Result<Vec<(String, String)>> {
        let mut variables = self.manifest.service_links();
        for source in items(&spec["envFrom"]) {
            variables.extend(match source.get("secretRef") {
                Some(secret) => self.manifest.entries("Secret", &secret["name"])?,
                None => self
                    .manifest
                    .entries("ConfigMap", &source["configMapRef"]["name"])?,
            });
        }

        for variable in items(&spec["env"]) {
            let source = &variable["valueFrom"];
            let value = match (
                source.get("secretKeyRef"),
                source["fieldRef"]["fieldPath"].as_str(),
            ) {
                (Some(reference), _) => self.manifest.entry("Secret", reference)?,
                (_, Some("metadata.name")) => self.name.clone(),
                (_, Some("metadata.namespace")) => "default".to_owned(),
                (_, Some("metadata.labels['apps.kubernetes.io/pod-index']")) => {
                    self.index.to_string()
                }
                (_, Some("status.podIP")) => OWN_ADDRESS.to_owned(),
                _ if source.is_null() => expand(&text(&variable["value"]), &variables),
                _ => bail!("unknown source of a variable: {source:?}"),
            };

            variables.push((text(&variable["name"]), value));
        }

        Ok(variables)
    }

    /// Returns the folder of each volume, and whether it is read-only.
    fn create_volumes(&self) -> Result<BTreeMap<String, (PathBuf, bool)>> {
        let mut volumes = BTreeMap::new();
        for template in items(&self.owner["spec"]["volumeClaimTemplates"]) {
            let name = text(&template["metadata"]["name"]);
            volumes.insert(
                name.clone(),
                (self.create_claim(&format!("{name}-{}", self.name))?, false),
            );
        }

        for volume in items(&self.spec()["volumes"]) {
            let name = text(&volume["name"]);
            let folder = |plugin: &str| {
                self.storage.join(format!(
                    "pods/{}/volumes/kubernetes.io~{plugin}/{name}",
                    self.name
                ))
            };

            let created = if let Some(claim) = volume.get("persistentVolumeClaim") {
                (self.create_claim(&text(&claim["claimName"]))?, false)
            } else if let Some(map) = volume.get("configMap") {
                (
                    self.project(
                        folder("configmap"),
                        self.manifest.entries("ConfigMap", &map["name"])?,
                        map,
                    )?,
                    true,
                )
            } else if let Some(secret) = volume.get("secret") {
                (
                    self.project(
                        folder("secret"),
                        self.manifest.entries("Secret", &secret["secretName"])?,
                        secret,
                    )?,
                    true,
                )
            } else {
                ensure!(
                    volume.get("emptyDir").is_some(),
                    "unknown kind of volume: {volume:?}"
                );
                (self.create_folder(folder("empty-dir"), 0o777)?, false)
            };

            volumes.insert(name, created);
        }

        Ok(volumes)
    }

    /// Creates a folder of root. With `fsGroup`, that group may write to it, too.
    fn create_folder(&self, folder: PathBuf, mode: u32) -> Result<PathBuf> {
        fs::create_dir_all(&folder)?;
        chown(&folder, None, self.group_of_volumes())?;

        let mode = if self.group_of_volumes().is_some() {
            mode | 0o2070
        } else {
            mode
        };
        fs::set_permissions(&folder, fs::Permissions::from_mode(mode))?;

        Ok(folder)
    }

    /// As a new disk with ext4.
    fn create_claim(&self, name: &str) -> Result<PathBuf> {
        let disk = self.create_folder(self.storage.join(format!("claims/pvc-{name}")), 0o755)?;
        fs::create_dir(disk.join("lost+found"))?;
        fs::set_permissions(disk.join("lost+found"), fs::Permissions::from_mode(0o700))?;
        Ok(disk)
    }

    /// Writes the entries of a ConfigMap or Secret. Each is a link through `..data`, so that all can change at once.
    fn project(
        &self,
        folder: PathBuf,
        entries: BTreeMap<String, String>,
        volume: &Value,
    ) -> Result<PathBuf> {
        fs::create_dir_all(folder.join(VERSION))?;
        symlink(VERSION, folder.join("..data"))?;

        for (name, content) in entries {
            let file = folder.join(VERSION).join(&name);
            fs::write(&file, content)?;
            chown(&file, None, self.group_of_volumes())?;
            fs::set_permissions(
                &file,
                fs::Permissions::from_mode(id(&volume["defaultMode"]).unwrap_or(0o644)),
            )?;
            symlink(format!("..data/{name}"), folder.join(name))?;
        }

        Ok(folder)
    }

    fn mount(&self, mount: &Value, volumes: &BTreeMap<String, (PathBuf, bool)>) -> Result<Mount> {
        let (folder, is_read_only) = volumes
            .get(&text(&mount["name"]))
            .context("an unknown volume is mounted")?;
        let path = folder.join(text(&mount["subPath"]));

        // An init container may write a file that a later container mounts. Its name has an ending.
        if !path.exists() && path.extension().is_some() {
            fs::write(&path, "")?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o666))?;
        } else if !path.exists() {
            self.create_folder(path.clone(), fs::metadata(folder)?.permissions().mode())?;
        }

        let is_read_only = *is_read_only || mount["readOnly"] == true;
        Ok(Mount {
            target: text(&mount["mountPath"]),
            source: Source::Path(path.canonicalize()?),
            is_read_only,
        })
    }
}

/// The number of a port, which may be given by its name.
fn port(container: &Value, port: &Value) -> Option<u32> {
    id(port).or_else(|| {
        id(&items(&container["ports"])
            .iter()
            .find(|entry| entry["name"] == *port)?["containerPort"])
    })
}

/// A kubelet connects to the address of the pod, not to localhost.
fn command_of_probe(container: &Value, probe: &Value) -> Result<Vec<String>> {
    if let Some(exec) = probe.get("exec") {
        return Ok(words(&exec["command"]));
    }

    let action = probe
        .get("tcpSocket")
        .or(probe.get("httpGet"))
        .context("an unknown kind of probe")?;
    let port = port(container, &action["port"]).context("a probe names an unknown port")?;
    let mut script = format!("exec 3<>/dev/tcp/{OWN_ADDRESS}/{port}");

    if let Some(path) = action["path"].as_str() {
        script += &format!(
            r" && printf 'GET {path} HTTP/1.0\r\n\r\n' >&3 && head -n 1 <&3 | grep ' 200 '"
        );
    }

    Ok(vec!["bash".to_owned(), "-c".to_owned(), script])
}
