// Package recovery makes a cluster state safe to run that may be older than the data on the nodes, as
// after damage to the Raft log. It ends every operation that could overwrite or delete newer data, and
// holds each Compose project. Package leader/holds then compares the projects with the nodes' records.
package recovery

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/volumename"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// An Input describes a recovery.
type Input struct {
	Store   *state.Store // the recovered state, which Prepare changes
	StateAt time.Time
	Node    string // that recovers
	Now     time.Time

	// Local is the node's local state, which is used if it is newer than Store.
	Local *state.Store
	// Runs has the node's records of what last ran, by project.
	Runs map[string]volumename.Runs
	// Migrate converts what an earlier release has written to Store. It may be nil.
	Migrate func() error
}

// A Report lists what Prepare has found and changed.
type Report struct {
	Projects []Project // sorted
	Nodes    []string  // that must confirm the projects which are not stopped
	// Unchecked lists the workloads with data that belong to no project. They start as the state has them.
	Unchecked []string
	Ended     []string // operations
	Kept      []string // data that no longer expires
}

// A Project is the finding about one Compose project.
type Project struct {
	Name    string
	Missing bool   // the state lacks it
	Reason  string // why it stays stopped; empty if this node has no sign of a later release
}

type preparation struct {
	Input
	report Report
	// suspects has a reason for each namespace whose project must stop, whatever the nodes report.
	suspects map[string]string
}

// Prepare changes in.Store, which must not be in use.
func Prepare(in Input) (*Report, error) {
	if in.Local.StoreID() != in.Store.StoreID() || in.Local.Index() <= in.Store.Index() {
		in.Local = state.New()
	}

	p := &preparation{Input: in, suspects: map[string]string{}}
	steps := []func() error{
		p.adoptLocalRows, p.migrate, p.listNodes, p.prepareVolumes, p.clearAssignments, p.keepPreviews, p.endPathMoves,
		p.preparePods, p.holdProjects, p.listUnchecked, p.record,
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, fmt.Errorf("prepare the recovered state: %w", err)
		}
	}
	return &p.report, nil
}

func (p *preparation) migrate() error {
	if p.Migrate == nil {
		return nil
	}
	return p.Migrate()
}

func (p *preparation) apply(ops ...*logv1.Op) error {
	if len(ops) == 0 {
		return nil
	}
	return p.Store.Apply(p.Store.Index()+1, &logv1.Txn{Ops: ops})
}

func (p *preparation) put(obj object.Object) error {
	op, err := object.Put(obj, object.Version(obj))
	if err != nil {
		return err
	}
	return p.apply(op)
}

// remove deletes an object, if it exists.
func (p *preparation) remove(key state.Key) error {
	if row, exists := p.Store.Get(key); exists {
		return p.apply(object.Remove(row, p.Now))
	}
	return nil
}

func (p *preparation) stamp() time.Time { return p.Now.UTC().Truncate(time.Second) }

func (p *preparation) suspect(namespace, reason string) {
	if p.suspects[namespace] == "" {
		p.suspects[namespace] = reason
	}
}

// adoptLocalRows takes the rows of some kinds from a newer local state. Without them, a node that has
// joined since would count as removed, a pushed image would be lost, and a project would run on the data
// that it has moved away from.
func (p *preparation) adoptLocalRows() error {
	index := p.Store.Index()
	kinds := []string{object.KindKeyring, object.KindNode, object.KindImage, object.KindProjectPlacement, object.KindDockerProject}
	var ops []*logv1.Op
	for _, kind := range kinds {
		for _, row := range p.Local.List(kind, "", "") {
			if row.Version <= index {
				continue
			}

			if namespace := row.Key.Namespace; namespace != "" {
				if err := p.ensureNamespace(namespace); err != nil {
					return err
				}
				if err := p.comparePlaces(row); err != nil {
					return err
				}
			}
			ops = append(ops, &logv1.Op{Key: row.Key.Proto(), Change: &logv1.Op_Put{Put: row.Object()}})
		}
	}
	return p.apply(ops...)
}

func (p *preparation) ensureNamespace(name string) error {
	if _, exists := p.Store.Get(state.Key{Kind: object.KindNamespace, Name: name}); exists {
		return nil
	}
	return p.put(NewNamespace(name, p.Now))
}

// NewNamespace returns the namespace for a project that the recovered state lacks.
func NewNamespace(name string, now time.Time) *corev1.Namespace {
	return &corev1.Namespace{
		ObjectMeta: newMeta(name, now),
		Status:     corev1.NamespaceStatus{Phase: corev1.NamespaceActive},
	}
}

func newMeta(name string, now time.Time) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Name: name, UID: types.UID(uuid.NewString()), Generation: 1, CreationTimestamp: metav1.NewTime(now.UTC().Truncate(time.Second)),
	}
}

// listNodes finds the nodes that may have run a release after the state.
func (p *preparation) listNodes() error {
	for _, row := range p.Store.List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return err
		}
		if !core.NodeLost(node) || node.Name == p.Node {
			p.report.Nodes = append(p.report.Nodes, node.Name)
		}
	}

	slices.Sort(p.report.Nodes)
	if !slices.Contains(p.report.Nodes, p.Node) {
		return errors.New("it does not have node " + p.Node)
	}
	return nil
}

// record stores the Recovery.
func (p *preparation) record() error {
	record, err := object.LastRecovery(p.Store)
	if err != nil {
		return err
	}
	if record == nil {
		record = &cluster.Recovery{ObjectMeta: newMeta(cluster.RecoveryName, p.Now)}
	}

	record.Node = p.Node
	record.At = p.stamp()
	record.StateAt = p.StateAt.UTC()
	record.Unchecked = p.report.Nodes
	return p.put(record)
}
