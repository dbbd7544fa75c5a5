// Package neglect finds the chores that a cluster's operator has left undone. None of them is a
// problem yet, so "skein status" shows them as notes, and they cause no notification.
package neglect

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const day = 24 * time.Hour

// SilenceKind is the kind under which a topic is silenced, as in "note/backup".
const SilenceKind = "note"

// A Topic is a type of Note. Users see these values.
type Topic string

// The topics.
const (
	Failover      Topic = "failover"
	Backup        Topic = "backup"
	Encryption    Topic = "encryption"
	Verify        Topic = "verify"
	Token         Topic = "token"
	Reboot        Topic = "reboot"
	Notifications Topic = "notifications"
)

// Topics lists all topics.
func Topics() []Topic {
	return []Topic{Failover, Backup, Encryption, Verify, Token, Reboot, Notifications}
}

// Namespaced reports whether each note of the topic concerns one namespace.
func (t Topic) Namespaced() bool { return t == Failover || t == Backup || t == Encryption }

// Object returns the name under which the topic is silenced.
func (t Topic) Object() string { return SilenceKind + "/" + string(t) }

// A Note is one chore.
type Note struct {
	Topic     Topic
	Namespace string // empty unless the topic is namespaced
	Text      string
	Remedy    string

	kind *kind // nil if the note is never merged with others
}

// String returns the line that "skein status" prints.
func (n Note) String() string {
	scope := n.Topic.Object()
	if n.Namespace != "" {
		scope += " -n " + n.Namespace
	}
	return n.Text + "; " + n.Remedy + " [" + scope + "]"
}

// Hosts returns the reports of the hosts that respond.
type Hosts interface {
	ListHosts(context.Context, *skeinv1.ListHostsRequest) (*skeinv1.ListHostsResponse, error)
}

// A Finder finds Notes. It is safe for concurrent use.
type Finder struct {
	server         *backend.Server
	hosts          Hosts
	impairedVoters func() ([]string, error)
	survival       survivalCache
	reboots        rebootCache
}

// New returns a Finder. impairedVoters returns the voters that cannot vote.
func New(server *backend.Server, hosts Hosts, impairedVoters func() ([]string, error)) *Finder {
	return &Finder{
		server:         server,
		hosts:          hosts,
		impairedVoters: impairedVoters,
		survival:       survivalCache{mu: newLock()},
		reboots:        rebootCache{mu: newLock()},
	}
}

// Find returns the notes that the caller in ctx may see, except silenced ones. If namespaces is not
// empty, the caller may see only those. Find returns nothing unless this node is the leader.
func (f *Finder) Find(ctx context.Context, namespaces []string) (notes []Note, _ error) {
	if !f.server.Cfg.Consensus.IsLeader() {
		return nil, nil
	}

	checks := []func(context.Context) ([]Note, error){f.missingBackups, f.unencryptedBackups, f.hostData, f.foreignClaims, f.expiringTokens}
	if len(namespaces) == 0 {
		checks = append(checks, f.missingFailover, f.unverifiedBackups, f.dueReboots, f.missingTarget)
	}
	for _, check := range checks {
		found, err := check(ctx)
		if err != nil {
			return nil, err
		}
		notes = append(notes, found...)
	}

	silences, err := list[cluster.NotificationSilence](f.store(), cluster.KindNotificationSilence)
	now := f.server.Cfg.Now()
	notes = slices.DeleteFunc(notes, func(n Note) bool {
		return slices.ContainsFunc(silences, func(s *cluster.NotificationSilence) bool {
			return s.Spec.Object == n.Topic.Object() && s.Spec.Covers(n.Namespace, s.Spec.Object, now)
		})
	})
	return notes, err
}

func (f *Finder) store() *state.Store { return f.server.Cfg.Consensus.Store() }

// matters reports whether a namespace has work of its users that is meant to last.
func (f *Finder) matters(namespace string) bool {
	_, isPreview := f.store().Get(object.ProjectCopyKey(namespace))
	return !isPreview && namespace != ingress.SystemNamespace
}

func list[T any](store *state.Store, kind string) (objects []*T, _ error) {
	for _, row := range store.List(kind, "", "") {
		obj, err := object.Shared[T](row)
		if err != nil {
			return nil, err
		}
		objects = append(objects, obj)
	}
	return objects, nil
}

// services returns the workloads that are meant to keep running, and can move between nodes.
func (f *Finder) services() []state.Key {
	return append(f.keysOf(object.KindDeployment), f.keysOf(object.KindStatefulSet)...)
}

// keysOf returns the objects of a kind in the namespaces that matter.
func (f *Finder) keysOf(kind string) (keys []state.Key) {
	for _, row := range f.store().List(kind, "", "") {
		if f.matters(row.Key.Namespace) {
			keys = append(keys, row.Key)
		}
	}
	return keys
}

func (f *Finder) missingTarget(context.Context) ([]Note, error) {
	hasTarget := len(f.store().List(cluster.KindNotificationTarget, "", "")) > 0
	if hasTarget || len(f.services()) == 0 {
		return nil, nil
	}
	return []Note{{Topic: Notifications, Text: "there is no notification target, so failures go unreported", Remedy: `run "skein notify add"`}}, nil
}
