package agenttest

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/printer"
	releasekind "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// A release is a commit whose data directories, snapshots and manifests must keep working.
// testdata/released has a fixture for each.
type release string

const (
	release4  release = "cf32de1"  // stored format 4
	release11 release = "c7227f7"  // stored format 11
	release12 release = "3c9fb031" // stored format 12
	release13 release = "4f02f310" // stored format 13
	release14 release = "a39b8f5e" // stored format 14
	release15 release = "d427d31d" // stored format 15
	release16 release = "1640d22f" // stored format 16
)

func (r release) file(name string) string { return filepath.Join("testdata/released", string(r), name) }

// unpack extracts the data directories of the release's nodes into root.
func (r release) unpack(t testing.TB, root string) {
	t.Helper()
	unpackArchive(t, r.file("data.tar.zst"), root)
}

func unpackArchive(t testing.TB, archive, root string) {
	t.Helper()
	file, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	packed, err := zstd.NewReader(file, zstd.WithDecoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	defer packed.Close()
	for files := tar.NewReader(packed); ; {
		h, err := files.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(root, filepath.Clean("/"+h.Name))
		if h.Typeflag == tar.TypeDir {
			err = os.MkdirAll(path, 0o700)
		} else {
			var text []byte
			if text, err = io.ReadAll(files); err == nil {
				err = os.WriteFile(path, text, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// A document is an object as "get -o json" prints it.
type document = map[string]any

func documentKey(d document) string {
	meta, _ := d["metadata"].(document)
	return fmt.Sprintf("%v %v/%v", d["kind"], meta["namespace"], meta["name"])
}

// objects returns all objects in the release's store, as the release printed them.
func (r release) objects(t testing.TB) (all []document) {
	t.Helper()
	text, err := os.ReadFile(r.file("objects.json"))
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil || len(all) == 0 {
		t.Fatalf("read objects.json: got %d objects and error %v, want at least one object", len(all), err)
	}
	return all
}

// readReleased reads the Raft log from a data directory written by a release.
func readReleased(t testing.TB, dataDir string) *consensus.Copy {
	t.Helper()
	stores, err := consensus.OpenStores(filepath.Join(dataDir, bootstrap.RaftDir), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer stores.Close()
	stored, err := consensus.ReadCopy(stores)
	if err != nil {
		t.Fatal(err)
	}
	return stored
}

// printed returns a row as "get -o json" prints it.
func printed(t testing.TB, row *state.Row) (d document) {
	t.Helper()
	text, err := printer.Document([]*state.Row{row}, skeinv1.Format_FORMAT_JSON, true)
	if err == nil {
		err = json.Unmarshal(text, &d)
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestReleasedLogDecodesLosslessly(t *testing.T) {
	t.Parallel()
	for release, kinds := range map[release]int{release4: 11, release11: 31, release12: 48, release13: 52, release14: 52, release15: 52, release16: 52} {
		t.Run(string(release), func(t *testing.T) { release.testDecode(t, kinds) })
	}
}

// From release 0.3.0 on, the fixtures also have the kinds that "skein get" does not list.
func TestReleasedLogHasInternalKinds(t *testing.T) {
	t.Parallel()
	kinds := []string{
		object.KindEvent, object.KindImage, object.KindServiceEndpoints, object.KindResolvedNetworkPolicy, object.KindSite,
		object.KindGatewayAddress, object.KindVolumeState, object.KindVolumeAssignment, object.KindToken, object.KindKeyring,
		object.KindAuthority, cluster.KindBackupSchedule, cluster.KindNotificationTarget, cluster.KindNotificationSilence,
	}
	t.Run(string(release12), func(t *testing.T) { release12.testInternalKinds(t, kinds) })

	kinds = append(kinds, dnszone.KindName, cluster.KindRebootWindow)
	t.Run(string(release13), func(t *testing.T) { release13.testInternalKinds(t, kinds) })

	kinds = append(kinds, releasekind.KindHistory, releasekind.KindContent, cluster.KindProjectCopy, cluster.KindOrigin)
	t.Run(string(release14), func(t *testing.T) { release14.testInternalKinds(t, kinds) })

	kinds = append(kinds, releasekind.KindUpdates, cluster.KindIncidentLog)
	t.Run(string(release15), func(t *testing.T) { release15.testInternalKinds(t, kinds) })
	t.Run(string(release16), func(t *testing.T) { release16.testInternalKinds(t, kinds) })
}

func (r release) testInternalKinds(t *testing.T, kinds []string) {
	root := t.TempDir()
	r.unpack(t, root)
	checkLossless(t, readReleased(t, filepath.Join(root, "n1")).Store, kinds)
}

// checkLossless checks that a store has objects of each kind, and that writing them again changes none.
func checkLossless(t *testing.T, store *state.Store, kinds []string) {
	t.Helper()
	for _, kind := range kinds {
		rows := store.List(kind, "", "")
		if len(rows) == 0 {
			t.Errorf("the fixture has no %s", kind)
		}
		for _, row := range rows {
			obj, err := object.DecodeAny(row)
			if err != nil {
				t.Fatal(err)
			}
			op, err := object.Put(obj, row.Version)
			if err != nil {
				t.Fatal(err)
			}
			var want, got document
			if err := errors.Join(json.Unmarshal(row.Body, &want), json.Unmarshal(op.GetPut().GetBody(), &got)); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("%s (-released +now):\n%s", row.Key, diff)
			}
		}
	}
}

func (r release) testDecode(t *testing.T, want int) {
	root := t.TempDir()
	r.unpack(t, root)
	store := readReleased(t, filepath.Join(root, "n1")).Store
	rows := map[string]*state.Row{}
	for _, row := range store.List(state.AllKinds, "", "") {
		rows[documentKey(printed(t, row))] = row
		if _, err := object.DecodeAny(row); err != nil {
			t.Error(err)
		}
	}
	kinds := map[any]bool{}
	for _, want := range r.objects(t) {
		row, ok := rows[documentKey(want)]
		if !ok {
			t.Errorf("%s is missing", documentKey(want))
			continue
		}
		kinds[want["kind"]] = true
		got := printed(t, row)
		if want["kind"] == object.KindNode { // these labels are computed, not stored
			labels := want["metadata"].(document)["labels"].(document)
			delete(labels, object.LabelLeader)
			delete(labels, object.LabelVoter)
		}
		if want["kind"] == object.KindResourceQuota { // usage is computed on request
			delete(want, "status")
			delete(got, "status")
		}
		if want["kind"] == "ReferenceGrant" { // printed in another version than the stored one
			want["apiVersion"] = "gateway.networking.k8s.io/v1beta1"
		}
		if want["kind"] == object.KindSecret { // encrypted in the log
			delete(want, "data")
			delete(got, "data")
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-released +now):\n%s", documentKey(want), diff)
		}
	}
	if len(kinds) != want {
		t.Errorf("got %d kinds, want %d: %v", len(kinds), want, kinds)
	}
}

// inCluster starts this build on the release's data directories, shortly after their nodes lost
// power.
func (r release) inCluster(t *testing.T, test func(*Cluster)) {
	t.Helper()
	r.withMachines(t, func(c *Cluster, _ *state.Store) {
		for _, m := range c.machines {
			m.start(false, nil, "")
		}
		c.admin = c.adminToken(c.machines[0])
		if len(c.failed()) == 0 {
			test(c)
		}
	})
}

// withMachines is like inCluster, but starts no agent. test also gets the release's objects.
func (r release) withMachines(t *testing.T, test func(*Cluster, *state.Store)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		root := t.TempDir()
		r.unpack(t, root)
		stored := readReleased(t, filepath.Join(root, "n1"))
		time.Sleep(time.Until(stored.Written) + time.Minute) // so that the release's certificates are valid
		c := emptyCluster(t, 1)
		for _, member := range stored.Store.List(object.KindNode, "", "") {
			node, err := object.Decode[corev1.Node](member)
			if err != nil {
				t.Fatal(err)
			}
			m := c.addAt(1, root, netip.MustParseAddrPort(node.Annotations[object.AnnotationAdvertise]))
			m.realStores = true
			m.driver = containertest.New(demoProgram)
			m.driver.SetClock(m.now)
		}
		test(c, stored.Store)
		c.Stop()
		for _, p := range c.failed() {
			t.Error(p)
		}
	})
}

// demoProgram models the image in the releases' manifests, which answers their probes.
func demoProgram(spec container.Spec) containertest.Process {
	process := program(spec)
	process.Dial = containertest.HTTP(8080, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	return process
}

// whyNotResumed returns "" if all nodes are ready, and all Pods are ready with containers that have
// started since the given time. The release's store still lists its own containers as ready.
func (c *Cluster) whyNotResumed(since time.Time) string {
	if ready := c.readyNodes(); len(ready) != len(c.machines) {
		return fmt.Sprintf("ready nodes: %v", ready)
	}

	for _, pod := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
		if core.PodFinished(pod) {
			continue
		}
		if !isReady(pod) {
			return pod.Name + " is not ready"
		}
		for _, status := range pod.Status.ContainerStatuses {
			if run := status.State.Running; run == nil || run.StartedAt.Unix() < since.Unix() {
				return pod.Name + " has not started again"
			}
		}
	}
	return ""
}

// list returns all objects of the given kinds from the API, by name.
func (c *Cluster) list(kinds ...string) map[string]document {
	all := map[string]document{}
	for _, kind := range kinds {
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			res, err := p.Get(ctx, &skeinv1.GetRequest{Kind: kind, AllNamespaces: true, Format: skeinv1.Format_FORMAT_JSON})
			if err != nil {
				return err
			}
			var list struct{ Items []document }
			if err := json.Unmarshal(res.GetDocument(), &list); err != nil {
				return err
			}
			for _, item := range list.Items {
				all[documentKey(item)] = item
			}
			return nil
		})
	}
	return all
}

// desiredState returns the fields of an object that change only when a user or a controller
// modifies the object. It omits the status, and any metadata that depends on the leader or the log
// index.
func desiredState(d document) document {
	out := document{}
	for field, value := range d {
		if field != "status" && field != "metadata" {
			out[field] = value
		}
	}
	if spec, ok := d["spec"].(document); ok && d["kind"] == "Revision" {
		spec = maps.Clone(spec)
		delete(spec, "deployment") // added after the upgrade, for the Revision's ReplicaSet view
		out["spec"] = spec
	}
	meta, _ := d["metadata"].(document)
	for _, field := range []string{"uid", "generation", "creationTimestamp", "deletionTimestamp", "ownerReferences"} {
		out["metadata."+field] = meta[field]
	}
	return out
}

// actions applies manifests and returns the action taken for each object.
func (c *Cluster) actions(manifests []byte) map[string]string {
	out := map[string]string{}
	c.callAPI(func(ctx context.Context, p *apiClient) error {
		res, err := p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: manifests})
		for _, applied := range res.GetApplied() {
			out[applied.GetObject().GetKind()+"/"+applied.GetObject().GetName()] = applied.GetAction()
		}
		return err
	})
	return out
}

func TestUpgradeFromReleaseChangesNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates five minutes of each release's cluster")
	}
	t.Parallel()
	added := []string{
		"horizontalpodautoscaler/web", "persistentvolumeclaim/uploads", "statefulset/db", "service/db", "pod/keeper",
		"storageclass/kept", "persistentvolume/photos", "persistentvolumeclaim/photos", "priorityclass/important",
		"resourcequota/team", "daemonset/everywhere", "replicaset/set", "replicationcontroller/old", "job/once",
		"cronjob/yearly", "limitrange/small", "addresspool/public", "service/front", "serviceaccount/reader",
		"role/reader", "clusterrole/reader", "rolebinding/reader", "clusterrolebinding/reader",
		"persistentvolumeclaim/pages", "deployment/site", "service/legacy", "endpoints/legacy", "service/older",
		"endpointslice/older-1", "deployment/thumbnails", "namespace/films", "deployment/films",
		"service/second-front", "deployment/trainer", "horizontalpodautoscaler/trainer", "deployment/client",
		"deployment/probed",
	}
	addedLater := []string{
		"lease/operator", "namespace/guarded", "secret/reader-token", "configmap/held", "service/site",
		"ingressclass/public", "router/default", "ingress/site", "gatewayclass.gateway.networking.k8s.io/edge",
		"gateway.gateway.networking.k8s.io/edge", "httproute.gateway.networking.k8s.io/store", "grpcroute.gateway.networking.k8s.io/orders",
		"referencegrant.gateway.networking.k8s.io/from-shop", "customresourcedefinition/widgets.example.com", "widget.example.com/small",
		"customresourcedefinition/regions.example.com", "region.example.com/north", "mutatingwebhookconfiguration/injector",
		"validatingwebhookconfiguration/checker", "validatingadmissionpolicy/sized", "validatingadmissionpolicybinding/sized",
	}
	addedIn13 := []string{
		"deployment/restricted", "persistentvolumeclaim/orders", "job/migrate", "storageclass/safe", "runtimeclass/standard",
		"podtemplate/worker", "controllerrevision/operator-1", "apiservice/v1.reports.example.com", "deployment/tuned",
		"service/tuned", "ingress/admin",
	}
	addedIn14 := []string{"storageclass/automatic", "namespace/fenced"}
	for release, more := range map[release][]string{
		release4:  nil,
		release11: added,
		release12: slices.Concat(added, addedLater, []string{"deployment/unrestricted"}), // later releases refuse its Pods
		release13: slices.Concat(added, addedLater, addedIn13),
		release14: slices.Concat(added, addedLater, addedIn13, addedIn14),
		release15: slices.Concat(added, addedLater, addedIn13, addedIn14),
		release16: slices.Concat(added, addedLater, addedIn13, addedIn14),
	} {
		t.Run(string(release), func(t *testing.T) {
			t.Parallel()
			release.testTakeover(t, more)
		})
	}
}

// testTakeover checks that the current build changes nothing in the release's cluster. more lists
// the objects in the release's manifests that are not common to all fixtures.
func (r release) testTakeover(t *testing.T, more []string) {
	manifests, err := os.ReadFile(r.file("manifests.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	snapshot, err := os.ReadFile(r.file("cluster.snap"))
	if err != nil {
		t.Fatal(err)
	}
	unchanged := map[string]string{
		"namespace/shop": "unchanged", "configmap/settings": "unchanged", "secret/password": "unchanged",
		"deployment/web": "unchanged", "deployment/alone": "unchanged", "deployment/failing": "unchanged",
		"service/web": "unchanged", "poddisruptionbudget/web": "unchanged", "networkpolicy/web": "unchanged",
	}
	for _, name := range more {
		unchanged[name] = "unchanged"
	}
	want := map[string]document{}
	kinds := []string{}
	for _, d := range r.objects(t) {
		if kind := fmt.Sprint(d["kind"]); kind != object.KindEndpointSlice && kind != object.KindEndpoints { // these change with the Pods
			want[documentKey(d)] = desiredState(d)
			if !slices.Contains(kinds, kind) {
				kinds = append(kinds, kind)
			}
		}
	}
	r.inCluster(t, func(c *Cluster) {
		start := c.machines[0].proc.startedAt
		checkUnchanged := func(when string) {
			got := c.list(kinds...)
			maps.DeleteFunc(got, func(name string, _ document) bool { // built-in classes are not stored
				return strings.Contains(name, "/system-") || name == "StorageClass <nil>/mirrored"
			})
			for name := range got {
				got[name] = desiredState(got[name])
			}
			if diff := cmp.Diff(want, got); diff != "" {
				c.fail("%s (-released +now):\n%s", when, diff)
			}
		}
		c.eventually(time.Minute, "all Pods are ready on all nodes", func() string { return c.whyNotResumed(start) })
		time.Sleep(5 * time.Minute)
		if reason := c.whyNotResumed(start); reason != "" {
			c.fail("after five minutes: %s", reason)
		}
		checkUnchanged("after five minutes")
		if diff := cmp.Diff(unchanged, c.actions(manifests)); diff != "" {
			c.fail("reapplying the manifests (-want +got):\n%s", diff)
		}
		checkUnchanged("after reapplying the manifests")

		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errors.Join(
				errOf(p.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "service", Name: "web"}, {Kind: "secret", Name: "password"}}})),
				restoreSnapshot(ctx, p, snapshot))
		})
		if diff := cmp.Diff(unchanged, c.actions(manifests)); diff != "" {
			c.fail("reapplying the manifests after restoring the snapshot (-want +got):\n%s", diff)
		}
	})
}
