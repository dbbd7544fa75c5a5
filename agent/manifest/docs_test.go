package manifest

import (
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
)

const docsPath = "../../docs/reference/fields.md"

// TestDocs keeps docs/reference/fields.md true to the verdicts. With -update it
// writes it.
func TestDocs(t *testing.T) {
	got := docs()
	if *objecttest.Update {
		if err := os.WriteFile(docsPath, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(docsPath)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("docs/reference/fields.md is not what the code does; run this test with -update (-docs +code):\n%s", diff)
	}
}

func TestEveryKindThatPeopleWriteHasASection(t *testing.T) {
	text, with := docs(), map[string]string{object.KindRole: object.KindClusterRole, object.KindClusterRoleBinding: object.KindRoleBinding}
	for _, k := range object.Kinds() {
		if k.Manifest && !strings.Contains(text, "\n### "+k.Name+"\n") && with[k.Name] == "" {
			t.Errorf("docs/reference/fields.md has no section on %s", k.Name)
		}
	}
}

const asDeployment = "~spec.template~ is that of a Deployment. See "

const docsHead = `# Kubernetes objects

<!-- made from agent/object/fields.go by its tests: do not edit, run "go test ./agent/manifest -run TestDocs -update" -->

Manifests are Kubernetes YAML or JSON. A field is either supported, with the meaning and default that Kubernetes
documents, or refused with its path, its line and an alternative. The few without which the same runs are left out with a
warning; none is ignored. A misspelt name is reported with the nearest one.

Fields that the cluster sets (~status~, ~uid~, ~resourceVersion~ …) may be present and are skipped, so the output of
~skein get -o yaml~ can be edited and applied. Of a printed List, apply also skips what Deployments make by themselves:
Pods that are gone, Revisions, and the ConfigMaps and Secrets kept with them.

Limits: 4 MB and 5,000 documents a file; 2 MB, 20,000 values and 50 levels a document; 1,280 KiB of JSON for the
~spec~ of a workload. Aliases and merge keys count as often as they are used. Custom YAML tags are refused.

As in kubectl, a boolean may be written ~yes~, ~no~, ~on~, ~off~, ~y~ or ~n~, and a whole number ~1e+06~. The last value of a
repeated key is used, with a warning; in ~patch~ and ~edit~ a repeated key is an error. Unlike in kubectl, an unquoted ~yes~
in a key or a string field stays that string, and a mapping's own keys always override those of a merge key.

## Kinds

| kind | apiVersion | short | namespaced | in manifests |
|---|---|---|---|---|
`

func docs() string {
	var b strings.Builder
	b.WriteString(ticked(docsHead))
	for _, k := range object.Kinds() {
		made, short := "yes", ""
		if !k.Manifest {
			msg, hint := object.RefusedKind(k.Name)
			made = "no: " + msg + "; " + hint
		}
		if k.Short != "" {
			short = "`" + k.Short + "`"
		}
		fmt.Fprintf(&b, "| %s | `%s` | %s | %s | %s |\n", k.Name, k.APIVersion, short, yesNo(k.Namespaced), made)
	}
	b.WriteString("\nOther kinds of Kubernetes are refused, but for a few without which [the same runs](#applications-as-they-are-published):\n\n| kind | planned | instead |\n|---|---|---|\n")
	for _, group := range []struct {
		planned string
		kinds   map[string]string
	}{{"yes", object.LaterKinds}, {"no", object.NeverKinds}} {
		names := make(map[string][]string) // by hint
		for _, name := range slices.Sorted(maps.Keys(group.kinds)) {
			names[group.kinds[name]] = append(names[group.kinds[name]], name)
		}
		for _, hint := range slices.SortedFunc(maps.Keys(names), func(a, b string) int { return strings.Compare(names[a][0], names[b][0]) }) {
			fmt.Fprintf(&b, "| %s | %s | %s |\n", strings.Join(names[hint], ", "), group.planned, hint)
		}
	}
	b.WriteString(ticked(publishedText))
	b.WriteString(ticked(fieldsHead))
	meta := object.Schemas()[object.KindNamespace]
	docFields(&b, reflect.TypeFor[corev1.Namespace](), &schema.Field{Children: map[string]*schema.Field{
		"apiVersion": meta.Children["apiVersion"], "kind": meta.Children["kind"], "metadata": meta.Children["metadata"],
	}})
	section(&b, "Pod", podText, object.KindPod, "")
	section(&b, "Deployment", "~spec.template.spec~ is that of a Pod.", object.KindDeployment, "spec.template.spec")
	section(&b, "StatefulSet", asDeployment+"[workloads](workloads.md#statefulsets).", object.KindStatefulSet, "spec.template")
	section(&b, "DaemonSet", asDeployment+"[workloads](workloads.md#daemonsets).", object.KindDaemonSet, "spec.template")
	section(&b, "ReplicaSet", asDeployment+"[workloads](workloads.md#replicasets).", object.KindReplicaSet, "spec.template")
	section(&b, "ReplicationController", asDeployment+"[workloads](workloads.md#replicasets).", object.KindReplicationController, "spec.template")
	section(&b, "Job", asDeployment+"[Jobs](jobs.md).", object.KindJob, "spec.template")
	section(&b, "CronJob", "~spec.jobTemplate.spec~ is that of a Job. See [CronJobs](jobs.md#cronjobs).", object.KindCronJob, "spec.jobTemplate.spec")
	section(&b, "Service", serviceText, object.KindService, "")
	section(&b, "EndpointSlice", endpointsText, object.KindEndpointSlice, "")
	section(&b, "Endpoints", "Read as [EndpointSlices](#endpointslice).", object.KindEndpoints, "")
	section(&b, "NetworkPolicy", networkPolicyText, object.KindNetworkPolicy, "")
	section(&b, "AddressPool", "[Addresses](networking.md#address-pools) that the cluster gives to Services. Only administrators write them.", object.KindAddressPool, "")
	section(&b, "PodDisruptionBudget", budgetText, object.KindPodDisruptionBudget, "")
	section(&b, "PriorityClass", "Which Pods go first, see [placement](placement.md). Only administrators write it.", object.KindPriorityClass, "")
	section(&b, "ResourceQuota", quotaText, object.KindResourceQuota, "")
	section(&b, "LimitRange", rangeText, object.KindLimitRange, "")
	section(&b, "HorizontalPodAutoscaler", autoscalerText, object.KindHorizontalPodAutoscaler, "")
	section(&b, "PersistentVolumeClaim", claimText, object.KindPersistentVolumeClaim, "")
	section(&b, "PersistentVolume", volumeText, object.KindPersistentVolume, "")
	section(&b, "StorageClass", classText, object.KindStorageClass, "")
	section(&b, "ConfigMap", "At most 1 MiB in all. [Changes](workloads.md#changes-are-rolled-out) are rolled out.", object.KindConfigMap, "")
	section(&b, "Secret", secretText, object.KindSecret, "")
	section(&b, "ServiceAccount", "Pods name one by ~serviceAccountName~, which need not exist. See [published applications](#applications-as-they-are-published).", object.KindServiceAccount, "")
	section(&b, "ClusterRole", "A Role has the same ~rules~, without ~nonResourceURLs~, and no ~aggregationRule~.", object.KindClusterRole, "")
	section(&b, "RoleBinding", "Also a ClusterRoleBinding. ~roleRef~ cannot be changed. In a RoleBinding, a ServiceAccount without ~namespace~ is of its own namespace.", object.KindRoleBinding, "")
	section(&b, "Namespace", "It has no settings but [annotations](#labels-and-annotations), which say what its Pods may do to their nodes.", object.KindNamespace, "")
	section(&b, "Node", "Nodes are created by joining, and changed by ~skein label~, ~skein node~ or a patch.", object.KindNode, "")
	b.WriteString(ticked(docsTail))
	return b.String()
}

// ticked returns text with the back-quotes that a raw string cannot have.
func ticked(text string) string { return strings.ReplaceAll(text, "~", "`") }

const publishedText = `
## Applications as they are published

~skein apply -f~ takes the manifests of an application as its own repository has them, or says in one answer all that stands in the way:
what the text shows, what the cluster lacks (a namespace, an administrator's rights), and what to write instead.

* **Versions that Kubernetes no longer has** are read as today's, with a warning: ~extensions/v1beta1~, ~apps/v1beta1~, ~apps/v1beta2~,
  ~batch/v1beta1~, ~policy/v1beta1~, ~autoscaling/v2beta2~ and the like. Their old defaults hold: the labels of the template are the selector,
  DaemonSets of ~extensions~ and StatefulSets of ~apps/v1beta1~ replace Pods when these are deleted.
* **Pods that reach into their node** (~hostPath~, privileged, capabilities) need their namespace to allow it. The refusal names all of it,
  and the one command by which an administrator allows it.
* **ServiceAccounts, Roles and their bindings** are kept and shown. They have no effect yet, as Pods cannot reach Kubernetes' API. Only
  administrators write roles and bindings.
* **Tokens of ServiceAccounts** show other programs, such as Vault, who a Pod is. It gets them by a ~projected~ volume, and by
  ~automountServiceAccountToken: true~, whose default is ~false~ here. They are signed with ES256 and are renewed after four fifths of their
  time. With any token of ~skein token create~, each node tells the keys at ~/openid/v1/jwks~, and the issuer at
  ~/.well-known/openid-configuration~. A Secret of type ~kubernetes.io/service-account-token~ has one for the Pods that read it, not in what
  ~skein get~ prints.
* **Kinds without which the same runs** are left out with a warning: what tells an operator of Prometheus what to watch (~ServiceMonitor~,
  ~PodMonitor~, ~PrometheusRule~ …), ~APIService~, ~CSIDriver~, ~VolumeSnapshotClass~, ~FlowSchema~. ~--allow-unsupported~ leaves out others, too, but
  nothing that keeps something closed.
  Webhook configurations are left out if all their rules are about custom resources. Others may guard something, and are refused.
* **Devices, disks of clouds, ports of others**: Pods that ask for what no node has (nvidia.com/gpu, awsElasticBlockStore) are taken, stay
  Pending and say why. They never get an empty folder in place of a disk. A Service of type LoadBalancer whose port another has waits
  for its address until that one goes.
* **~kube-system~, ~kube-public~ and ~kube-node-lease~**, which manifests expect to be there, are made with the first object that is
  put into them.
`

const fieldsHead = `
## Fields

Each section first lists the supported fields, a line for each structure, indented below its parent. A line that ends with
a comma goes on in the next. A table lists the restricted and refused fields:

* **only** these values are accepted. They ask for what is done anyway, and manifests of other tools are full of them.
* **later**: planned.
* **no**: not planned.
* **left out**, with a warning: what runs is the same without it.
* **waits**, with a warning: nothing here has it. A Pod that asks for it stays Pending and says why; an autoscaler scales up by its other metrics, and never down.

### Every object

`

const secretText = `Values are encrypted before they enter the log, with a key that only voters hold, and decrypted for nodes whose Pods name
them. Tables and ~skein describe~ show keys and sizes; ~get -o yaml~ and ~-o json~ show values and need the role ~edit~.
Types: ~Opaque~, custom ones, and Kubernetes' dockerconfigjson, dockercfg, tls, basic-auth and ssh-auth with the keys that
they require, service-account-token and bootstrap tokens. The type cannot be changed.`

const podText = `Also a Deployment's ~spec.template~. Within their first ~periodSeconds~, startup and readiness probes run more often until the
first success, so that a container is ready as soon as it can be; failures in that time do not count towards ~failureThreshold~.
Probes and hooks connect from inside the Pod's own network, whichever ~host~ they name: ~127.0.0.1~ is the node only with
~hostNetwork~, and names are looked up as the Pod's programs do.
[Workloads](workloads.md#containers) describes the settings that confine a container. In the table, ~containers[]~ stands for ~initContainers[]~ too.`

const serviceText = `A Service has an address from ~10.96.0.0/16~, which cannot be changed, and a DNS name. A node port is open on every
node; the cluster chooses one from 30000 to 32767 if none is named. See [networking](networking.md#services).`

const endpointsText = `The addresses behind a Service [without a selector](networking.md#services-without-a-selector), which the label
~kubernetes.io/service-name~ names. Only administrators write them. The cluster makes those of other Services, which cannot be changed.`

const networkPolicyText = `As in Kubernetes: without a policy a Pod sends and receives everything; policies that select it allow what any one of
them lists, and the answers. The Pod's own node always reaches it, as probes come from there.`

const budgetText = `How many Pods must stay available when the cluster itself removes Pods: for drains, shutdowns, failing nodes and rollouts.
Replacements are started first wherever the Deployment's strategy allows it, so even ~maxUnavailable: 0~ does not block a
drain. What a person asks for is not limited: scaling down, deleting Pods, changing a Deployment with strategy Recreate.`

const quotaText = `What the Pods and other objects of a namespace may take together, see [placement](placement.md#quotas). Only
administrators write it.`

const rangeText = `What containers get that say nothing, and what containers, Pods and claims of a namespace may ask for, see
[placement](placement.md#limits-of-containers). ~limits[].type~ is ~Container~, ~Pod~ or ~PersistentVolumeClaim~. Only administrators write it.`

const autoscalerText = `It keeps the number of replicas of a workload where each Pod uses what its metrics aim at, see
[workloads](workloads.md#autoscaling). ~autoscaling/v1~ is read, too, with the metrics and behavior of its annotations.`

const claimText = `It asks for a directory that outlives Pods. Unless a PersistentVolume suits it, a new one is made when the first Pod that uses it
is placed, and every Pod that does so runs on the node that has its data.

A PersistentVolume suits a claim that it names in ~claimRef~, or that names it in ~volumeName~. Else it has the claim's
~storageClassName~, all of its access modes, the labels of its selector, and room enough; of several the smallest is taken. Claims and
volumes of one ~apply~ are matched in one step. A volume with the data of another claim is never taken.

* A claim without ~storageClassName~ is of the default StorageClass, if there is one, and of none otherwise.
* If no StorageClass has the name that a claim gives, it gets a new volume all the same, and ~apply~ says so; unless
  PersistentVolumes have that ~storageClassName~: then it waits for one of them.
* With ~storageClassName: ""~, a ~selector~ or a ~volumeName~ it waits for a PersistentVolume.
* ~ReadWriteMany~ and ~ReadOnlyMany~ bind to a PersistentVolume with that mode. Without one the claim gets a local volume, with
  a warning, and all Pods that use it run on one node.
* A claim that a Pod uses is ~Terminating~ until the last such Pod has ended.`

const volumeText = `A folder of a node, or of an NFS server, that people have made; see also [PersistentVolumeClaim](#persistentvolumeclaim). Volumes
that are made for claims are listed, too. It takes the role ~admin~ to write one.

* A ~hostPath~ without ~nodeAffinity~ is the folder of the node on which its first Pod runs, and stays there. To use the same path of several
  nodes, as where they mount a shared file system, name them in ~nodeAffinity~.
* ~nfs~ is mounted by the kernel, which needs its NFS client (~modprobe nfs~). Without ~nfsvers~ in ~mountOptions~, 4.2, 4.1 and
  4.0 are tried; for a server that has only version 3 write ~[nfsvers=3, nolock]~.
* When its claim is deleted, the volume is kept with its files for the next claim of that name (~Released~). To give it to another claim,
  remove ~claimRef~. With ~Delete~ the PersistentVolume is removed after seven days. Its files stay in any case.`

const classText = `Every class makes the cluster's own volumes, whichever provisioner it names, and ~apply~ says so; ~kubernetes.io/no-provisioner~ makes none.
~reclaimPolicy~, ~volumeBindingMode~, ~allowVolumeExpansion: false~ and the annotation ~storageclass.kubernetes.io/is-default-class~ mean what
they mean in Kubernetes. The default of ~volumeBindingMode~ is ~WaitForFirstConsumer~. ~parameters~ and ~mountOptions~ are kept, and have no effect.
It takes the role ~admin~ to write one.`

const docsTail = `## Labels and annotations

| key | on | meaning |
|---|---|---|
| ~` + object.LabelVoter + `~ | Node | ~true~ on a voter; set it to ~never~ to keep a node from voting |
| ~` + object.LabelLeader + `~ | Node | ~true~ on the leader |
| ~` + object.AnnotationRestarted + `~ | template | time of the last ~skein restart~ |
| ~` + object.AnnotationConfig + `~ | Deployment | ~live~: a changed ConfigMap or Secret makes no new revision, and [mounted files follow it](workloads.md#changes-are-rolled-out) |
| ~` + object.LabelCopy + `~ | ConfigMap, Secret | ~true~ on a copy that a revision keeps |
| ~` + object.AnnotationRollback + `~ | Deployment | ~manual~: no [automatic rollback](workloads.md#automatic-rollback) |
| ~` + object.AnnotationCanary + `~ | Deployment | number of Pods of a new revision that run until it is [promoted](workloads.md#canary-and-pause) |
| ~` + object.AnnotationExclusive + `~ | Pod, template | ~true~: never two at once, not even across a network partition, see [fencing](workloads.md#fencing). A Deployment then has one replica. Immutable on a Pod |
| ~` + object.AnnotationWhenIsolated + `~ | Pod, template | on a node without a leader: ~keep~ (default) runs on, ~stop~ is frozen after 8 s and killed after 10 s, see [fencing](workloads.md#isolated-nodes). Immutable on a Pod |
| ~` + object.AnnotationHostPath + `~ | Namespace | ~allow~: its Pods may mount ~hostPath~ volumes. Only the role ~admin~ may set or remove it |
| ~` + core.AnnotationNFS + `~ | Namespace | ~allow~: its Pods may mount ~nfs~ volumes. Role ~admin~ |
| ~` + object.AnnotationPrivileged + `~ | Namespace | ~allow~: its containers may be ~privileged~. Role ~admin~ |
| ~` + object.AnnotationCapabilities + `~ | Namespace | ~NET_ADMIN,SYS_TIME~, or ~ALL~: capabilities that its containers may add to the default set. Role ~admin~ |
| ~` + object.AnnotationPublish + `~ | Service | ~8080~, or ~8080:http,8443:443~: ports on 127.0.0.1 of a lab's host that lead to ports of the Service (default: its first TCP port) |
| ~` + networking.AnnotationNames + `~ | Service | ~api_server,db1~: further names in DNS, which may have underscores and dots |
| ~skein.dev/all-ports~ | Service | ~true~: the cluster IP [forwards every port and protocol](networking.md#services-with-all-ports) |
| ~compose.skein.dev/names~, ~compose.skein.dev/addresses~ | Service with all ports | ~shop_default/web,…~ and ~shop_default/172.20.0.5,…~: its names and fixed addresses on [Compose networks](compose.md#names-and-addresses) |
| ~compose.skein.dev/replica-prefix~ | Service with all ports | ~shop-web~: its Pods are ~shop-web-1~, ~shop-web-2~, … on those networks |
| ~compose.skein.dev/networks~ | Pod, template | ~shop_default,proxy~: the Pod resolves the names on these networks instead of using cluster search domains, and ~dnsConfig.nameservers~ resolve all other names |
| ~compose.skein.dev/links~ | Pod, template | ~db=postgres,nas=192.0.2.9~: names that only this Pod resolves |
| ~compose.skein.dev/hostname~, ~compose.skein.dev/domainname~ | Pod, template | a host name that may contain dots and underscores, and the domain name |
| ~` + storage.AnnotationImageFiles + `~ | Pod, template | ~data,www~: claims, by their own names or those of the volumes, that begin with the files that the image has at their paths, as Docker's do |
| ~` + object.AnnotationTunnelKey + `~ | Node | its public WireGuard key |
| ~` + podspec.AnnotationUser + `CONTAINER~ | Pod, template | ~redis~ or ~www-data:www-data~: the user and group that the container runs as, by the names that its image has. Immutable on a Pod |
| ~` + podspec.AnnotationSettings + `CONTAINER~ | Pod, template | ~pids=100 cpuset=0-1~: [Docker's settings](workloads.md#containers) of one container. Immutable on a Pod |
| ~` + podspec.AnnotationUlimit + `NAME~ | Pod, template | ~SOFT:HARD~, or one number for both, -1 for none: a [ulimit](workloads.md#ulimits) of its containers' processes. Immutable on a Pod |
| ~` + networking.AnnotationComposePorts + `~ | Service | ~true~: its ports are published by a Compose file. They are refused where another Service has them, and it does not wait for its turn |
| ~` + podspec.AnnotationFileOwners + `~ | Pod, template | ~VOLUME=UID:GID,…~: who has the files of a ConfigMap or Secret volume that not every user may read. A container whose user is not root has them itself |

Other keys of skein.dev belong to the cluster; unknown ones are refused.

## Apply

* What a manifest names replaces what is there. ~replicas~ and ~paused~, if it does not name them, keep the values that ~skein scale~ and
  others have set, and labels and annotations of other writers stay. Those that the last manifest named and this one does not are removed.
* The selector of a Deployment is immutable; of a Pod only the images of its containers can change.
* **Conflicts:** ~metadata.managedFields~ records who last changed each field (~get -o yaml --show-managed-fields~). If a manifest would
  overwrite a value that somebody set by another verb than apply, nothing is changed, and the answer says who set it and when. ~--force~
  takes the field over, and so does a manifest with the same value. Manifests do not conflict with each other, whoever applies them. Changes
  before the last ten or so are not remembered.
* ~--if-unchanged~ refuses an object that no longer has the ~resourceVersion~ and ~uid~ of the manifest.
* A ~List~, ~DeploymentList~ and the like stand for their items.
* ~--prune -l SELECTOR~ deletes, in the namespaces of the manifest's objects, what an earlier manifest created and this one no longer names, if
  its labels match both as that manifest gave them and as they are. It never deletes a Namespace, or what ~skein run~ or
  ~skein expose~ created.
`

func section(b *strings.Builder, title, text, kind, without string) {
	fmt.Fprintf(b, "### %s\n\n%s\n\n", title, ticked(text))
	f := *object.Schemas()[kind]
	f.Children = maps.Clone(f.Children)
	for _, common := range []string{"apiVersion", "kind", "metadata"} {
		delete(f.Children, common)
	}
	docFields(b, object.KindsByName[kind].Type, docWithout(&f, without))
}

// docWithout returns f less the field at path.
func docWithout(f *schema.Field, path string) *schema.Field {
	name, rest, deeper := strings.Cut(path, ".")
	if name == "" || f.Children[name] == nil {
		return f
	}
	out := *f
	out.Children = maps.Clone(f.Children)
	if deeper {
		out.Children[name] = docWithout(f.Children[name], rest)
	} else {
		delete(out.Children, name)
	}
	return &out
}

// docFields writes what is supported of a type as a tree, and the rest as a table.
func docFields(b *strings.Builder, t reflect.Type, f *schema.Field) {
	if tree := docTree(t, f, ""); tree != "" {
		fmt.Fprintf(b, "```\n%s```\n\n", tree)
	}
	rest := docRefused(t, f)
	var order []string
	paths := make(map[string][]string)
	for _, r := range rest {
		if paths[r.verdict] == nil {
			order = append(order, r.verdict)
		}
		paths[r.verdict] = append(paths[r.verdict], "`"+r.path+"`")
	}
	if i := slices.Index(order, bySystem); i >= 0 {
		fmt.Fprintf(b, "Set by the cluster: %s.\n\n", strings.Join(paths[bySystem], ", "))
		order = slices.Delete(order, i, i+1)
	}
	if len(order) == 0 {
		return
	}
	b.WriteString("| field | | instead |\n|---|---|---|\n")
	for _, verdict := range order {
		fmt.Fprintf(b, "| %s | %s |\n", strings.Join(paths[verdict], ", "), verdict)
	}
	b.WriteString("\n")
}

// docElement is what a pointer or list is of, and "[]" if it is a list.
func docElement(t reflect.Type) (of reflect.Type, list string) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		if t.Kind() == reflect.Slice {
			list = "[]"
		}
		t = t.Elem()
	}
	return t, list
}

// fieldsBelow are the fields of a structure, or the keys of a map, in their order.
func fieldsBelow(t reflect.Type, f *schema.Field) (names []string, types func(string) reflect.Type) {
	if t.Kind() == reflect.Map {
		return slices.Sorted(maps.Keys(f.Children)), func(string) reflect.Type { return t.Elem() }
	}
	m := membersOf(t)
	names = slices.DeleteFunc(slices.Clone(m.names), func(name string) bool { return f.Children[name] == nil })
	return names, func(name string) reflect.Type { return m.types[name] }
}

// docTree is a line for each structure with fields that are accepted.
// Neighbours with the same fields share one.
func docTree(t reflect.Type, f *schema.Field, indent string) string {
	t, _ = docElement(t)
	if len(f.Children) == 0 {
		return ""
	}
	type branch struct{ names, own, deeper string }
	var branches []branch
	names, types := fieldsBelow(t, f)
	for _, name := range names {
		child := f.Children[name]
		if len(child.Children) == 0 {
			continue
		}
		of, list := docElement(types(name))
		next := branch{name + list, docAccepted(of, child), docTree(of, child, indent+"  ")}
		if next.own+next.deeper == "" {
			continue
		}
		if n := len(branches) - 1; n >= 0 && branches[n].own == next.own && branches[n].deeper == next.deeper {
			branches[n].names += ", " + next.names
			continue
		}
		branches = append(branches, next)
	}
	var b strings.Builder
	if indent == "" {
		if own := docAccepted(t, f); own != "" {
			b.WriteString(own + "\n")
		}
	}
	for _, br := range branches {
		fmt.Fprintf(&b, "%s\n%s", docFolded(indent, strings.TrimSuffix(br.names+": "+br.own, ": ")), br.deeper)
	}
	return b.String()
}

// docFolded is a line, folded after commas where it is long.
func docFolded(indent, line string) string {
	const width = 110
	var b strings.Builder
	for len(indent)+len(line) > width {
		at := strings.LastIndex(line[:width-len(indent)], ", ") + 1
		if at == 0 {
			break
		}
		b.WriteString(indent + line[:at] + "\n")
		line = "    " + strings.TrimSpace(line[at:])
	}
	return b.String() + indent + line
}

// docAccepted lists the fields of a structure itself that are accepted.
func docAccepted(t reflect.Type, f *schema.Field) string {
	names, _ := fieldsBelow(t, f)
	return strings.Join(slices.DeleteFunc(names, func(name string) bool {
		return f.Children[name].Verdict != schema.Accepted || len(f.Children[name].Children) > 0
	}), ", ")
}

// bySystem is the verdict on fields that manifests may name to no effect.
const bySystem = "the cluster's"

type docRefusal struct{ path, verdict string }

// docRefused has the fields that are not just accepted, siblings of one verdict as
// "{a, b}".
func docRefused(t reflect.Type, f *schema.Field) []docRefusal {
	switch f.Verdict {
	case schema.Harmless:
		only := "only `" + strings.Join(f.Values, "`, `") + "`"
		if slices.Contains(f.Moot, "*") {
			only += "; others are left out"
		} else if len(f.Moot) > 0 {
			only += "; `" + strings.Join(f.Moot, "`, `") + "` is left out"
		}
		return []docRefusal{{"", only + " | " + f.Hint}}
	case schema.ClusterSet:
		return []docRefusal{{"", bySystem}}
	case schema.NotYet:
		return []docRefusal{{"", "later | " + f.Hint}}
	case schema.Unserved:
		return []docRefusal{{"", "waits | " + f.Hint}}
	case schema.Never:
		if len(f.Moot) > 0 {
			return []docRefusal{{"", "left out | " + f.Hint}}
		}
		return []docRefusal{{"", "no | " + f.Hint}}
	}
	if len(f.Children) == 0 {
		return nil
	}
	var order []docRefusal // below the siblings
	siblings := make(map[docRefusal][]string)
	t, _ = docElement(t)
	names, types := fieldsBelow(t, f)
	for _, name := range names {
		_, list := docElement(types(name))
		for _, r := range docRefused(types(name), f.Children[name]) {
			at := name
			if r.path != "" {
				at += list
			}
			if siblings[r] == nil {
				order = append(order, r)
			}
			siblings[r] = append(siblings[r], at)
		}
	}
	out := make([]docRefusal, len(order))
	for i, r := range order {
		path := strings.Join(siblings[r], ", ")
		switch {
		case path == "initContainers[], containers[]":
			path = "containers[]"
		case len(siblings[r]) > 1:
			path = "{" + path + "}"
		}
		out[i] = docRefusal{strings.TrimSuffix(path+"."+r.path, "."), r.verdict}
	}
	return out
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
