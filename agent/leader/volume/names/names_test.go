package names

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/storage/volumename"
	"github.com/skein-dev/skein/internal/storage/volumename/namemsg"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type data = skeinv1.UnassignedData

// present is the history of the cluster in these tests.
var present = volumename.Origin{Cluster: "c1", Recoveries: 1}

type fixture struct {
	*testing.T
	*Registry
	index uint64
}

// newFixture returns the registry of a cluster with three nodes.
func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, Registry: New(state.New(), func() volumename.Origin { return present })}
	for _, name := range []string{"n1", "n2", "n3"} {
		f.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	return f
}

func (f *fixture) put(obj object.Object) {
	f.Helper()
	if obj.GetUID() == "" {
		obj.SetUID("uid")
	}
	op, err := object.Put(obj, object.AnyVersion)
	if err != nil {
		f.Fatal(err)
	}

	f.index++
	if err := f.store.Apply(f.index, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		f.Fatal(err)
	}
}

// bind stores the claim shop/ledger and its volume pvc-v, with a copy on each of the nodes.
func (f *fixture) bind(source string, nodes ...string) {
	meta := metav1.ObjectMeta{Namespace: "shop", Name: "ledger", UID: "v", Annotations: map[string]string{release.AnnotationSource: source}}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: meta}
	pv := storage.ProvisionedVolume{Claim: claim, Node: "n1"}.Object()
	storage.BindClaim(claim, pv)
	f.put(claim)
	f.put(pv)

	for _, node := range nodes {
		f.put(&storage.VolumeAssignment{ObjectMeta: metav1.ObjectMeta{Name: node}, Volumes: map[string]storage.NodeVolume{"pvc-v": {Claim: "shop/ledger"}}})
	}
}

func (f *fixture) report(node string, req *skeinv1.ReportNamesRequest) *skeinv1.ReportNamesResponse {
	f.Helper()
	res, err := f.Report(node, req)
	if err != nil {
		f.Fatal(err)
	}
	return res
}

func named(origin volumename.Origin) *skeinv1.VolumeName {
	return namemsg.Name(volumename.Name{Project: "shop", Claim: "ledger", Generation: 1, Origin: origin})
}

func TestOnlyProvenLeftoversMayBeRemoved(t *testing.T) {
	primary := &skeinv1.MirrorRecord{Primary: "a"}
	for name, tt := range map[string]struct {
		data         *data
		bound, known bool
	}{
		"replica of a deleted volume":    {data: &data{Form: "replica", Name: named(present)}, known: true},
		"mirror of a deleted volume":     {data: &data{Form: "mirror", Name: named(present), Record: primary, Image: "b"}, known: true},
		"former replica of a volume":     {data: &data{Form: "replica"}, bound: true, known: true},
		"replica without a name":         {data: &data{Form: "replica"}},
		"replica of another cluster":     {data: &data{Form: "replica", Name: named(volumename.Origin{Cluster: "c0", Recoveries: 1})}},
		"replica from before a recovery": {data: &data{Form: "replica", Name: named(volumename.Origin{Cluster: "c1"})}},
		"directory of a removed node":    {data: &data{Form: "directory", Name: named(present)}},
		"primary of a removed node":      {data: &data{Form: "mirror", Name: named(present), Record: primary, Image: "a"}},
	} {
		f := newFixture(t)
		if tt.bound {
			f.bind("volume:ledger")
		}
		tt.data.Volume = "pvc-v"

		res := f.report("n2", &skeinv1.ReportNamesRequest{Unassigned: []*data{tt.data}})
		known := slices.Contains(res.GetKnown(), "pvc-v")
		if listed := len(f.Unknown()) > 0; known != tt.known || listed == tt.known {
			t.Errorf("%s: known = %v and listed = %v, want known = %v", name, known, listed, tt.known)
		}
	}
}

func TestNamesAreSentOnlyAfterChanges(t *testing.T) {
	f := newFixture(t)
	f.bind("volume:ledger", "n1")
	first := f.report("n1", &skeinv1.ReportNamesRequest{})
	if got := first.GetNames()["pvc-v"].GetSource(); got != "volume:ledger" || !first.GetNeedProjects() {
		t.Errorf("the first response is %v", first)
	}

	idle := &skeinv1.ReportNamesRequest{Version: first.GetVersion()}
	if res := f.report("n1", idle); len(res.GetNames()) > 0 {
		t.Errorf("an idle node got %v", res)
	}
	f.bind("volume:renamed")
	if res := f.report("n1", idle); res.GetNames()["pvc-v"].GetSource() != "volume:renamed" {
		t.Errorf("after a change of the claim, the node got %v", res)
	}
}

func TestStartReachesNodesWithCopies(t *testing.T) {
	f := newFixture(t)
	f.bind("volume:ledger", "n1", "n2")
	for _, node := range []string{"n1", "n2", "n3"} {
		f.report(node, &skeinv1.ReportNamesRequest{HasProjects: true})
	}

	// Each start has an earlier time than the one before, as with wrong clocks.
	for i, step := range []struct {
		digest  string
		release int64
		others  []string
	}{{"16", 1, []string{"n2"}}, {"16", 1, nil}, {"16", 2, []string{"n2"}}, {"17", 2, []string{"n2"}}} {
		f.put(&release.History{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: release.ProjectHistory}, Releases: []release.Release{{Number: step.release}},
		})
		run := volumename.Run{Service: "db", Image: "postgres", Digest: step.digest, At: time.Unix(int64(100-i), 0)}

		project, others := f.Started("n1", volumename.Project{Project: "shop", Ran: volumename.Runs{run}})
		if project.Ran.Digests()["postgres"] != step.digest || project.Ran.Release() != step.release || !slices.Equal(others, step.others) {
			t.Errorf("step %d: got %+v for the nodes %v, want %+v", i, project.Ran, others, step)
		}
	}
}

// image returns a copy of a mirrored volume. Its record has the members a, b and c, on former nodes.
func image(id string, revision uint64, primary, inSync string) *data {
	record := mirrorstate.Record{Generation: 4, Revision: revision, Epoch: revision, Primary: primary, Size: 1 << 30, Formatted: true}
	for _, member := range []string{"a", "b", "c"} {
		record.Members = append(record.Members, mirrorstate.Member{Image: member, Node: "old-" + member, InSync: strings.Contains(inSync, member)})
	}
	return &data{Form: "mirror", Image: id, Record: storage.MirrorRecordMessage(record)}
}

func TestAdoptionChoosesNewestCopy(t *testing.T) {
	partial := image("a", 9, "b", "b")
	partial.Problem = "it was in the middle of a resync"
	converted := image("a", 1, "a", "a")
	converted.Name = &skeinv1.VolumeName{Project: "shop", Claim: "ledger", Mirrored: true, Generation: 2}

	for name, tt := range map[string]struct {
		copies    []*data // on n1, n2 and n3
		node      string
		ownership storage.Ownership
		warning   string
	}{
		"the primary that a failover has replaced": {
			copies: []*data{image("a", 5, "a", "ab"), image("b", 7, "b", "b")},
			node:   "n2", ownership: storage.Ownership{Generation: 1, Mirrored: true},
		},
		"a mirror that has fallen behind": {
			copies: []*data{image("b", 5, "a", "abc"), image("c", 6, "a", "ac")},
			node:   "n2", ownership: storage.Ownership{Generation: 1, Mirrored: true}, warning: "former node old-a, whose copy was not found",
		},
		"only stale and partial mirrors": {
			copies: []*data{partial, image("c", 5, "b", "bc")},
			node:   "n2", ownership: storage.Ownership{Generation: 1, Mirrored: true}, warning: "out of date",
		},
		"a directory from before its conversion": {
			copies: []*data{{Form: "directory", Generation: 1, Name: named(volumename.Origin{})}, converted},
			node:   "n2", ownership: storage.Ownership{Generation: 3, Mirrored: true},
		},
		"an owner and its replica": {
			copies: []*data{{Form: "replica", Generation: 2}, {Form: "directory", Generation: 2}},
			node:   "n2", ownership: storage.Ownership{Generation: 2},
		},
		"a former owner and the replicas of its successor": {
			copies: []*data{{Form: "directory", Generation: 1}, {Form: "replica", Generation: 2, AtUnixMs: 1000}, {Form: "replica", Generation: 2, AtUnixMs: 9000}},
			node:   "n3", ownership: storage.Ownership{Generation: 3}, warning: "writes after 1970-01-01 00:00:09 UTC are missing",
		},
		"quarantined data": {
			copies: []*data{{Form: "quarantined", Generation: 1, Aside: "owner-1"}},
			node:   "n1", ownership: storage.Ownership{Generation: 2, Quarantined: "owner-1"}, warning: "before a failover",
		},
		"no usable copy": {copies: []*data{partial}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			for i, c := range tt.copies {
				c.Volume = "pvc-v"
				f.report([]string{"n1", "n2", "n3"}[i], &skeinv1.ReportNamesRequest{Unassigned: []*data{c}})
			}

			plan, warnings, _ := f.PlanAdoption("pvc-v")
			if diff := cmp.Diff(tt.ownership, plan.Ownership); diff != "" || plan.Node != tt.node {
				t.Errorf("got node %q, want %q; ownership (-want +got):\n%s", plan.Node, tt.node, diff)
			}
			if text := strings.Join(warnings, "\n"); !strings.Contains(text, tt.warning) || (text == "") != (tt.warning == "") {
				t.Errorf("got the warnings %q, want %q", text, tt.warning)
			}
			if plan.Mirror == nil {
				return
			}

			// A copy that appears later must not serve the volume, and the next recovery must be noticed.
			late := storage.MirrorRecordOf(image("a", 1000, "a", "a").GetRecord())
			if !plan.Mirror.After(late) || plan.Mirror.Generation != present.Recoveries+plan.Mirror.Inherited {
				t.Errorf("got the state %+v", plan.Mirror)
			}
		})
	}
}
