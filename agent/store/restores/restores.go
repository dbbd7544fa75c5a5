// Package restores writes the objects of a snapshot, a backup or a release back. Store.Restores returns
// its Restorer.
package restores

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Config holds the dependencies of a Restorer.
type Config struct {
	Rows        func() *state.Store
	Now         func() time.Time
	UID         func() string
	Definitions *crd.Registry

	Path      Path
	Addresses Addresses
	Owners    Owners
	Network   Network
	Previews  Previews
}

// Path is the store's write path.
type Path interface {
	Prepare(ctx context.Context, set *request.Set, c request.Change) *request.Write
	Run(ctx context.Context, set *request.Set) error
	Transact(ctx context.Context, plan func() ([]*logv1.Op, error)) error
}

// Addresses allocates what restored Services need; see package addresses.
type Addresses interface {
	DropUnavailable(svc, saved *corev1.Service) ([]string, error)
	RestoreRouterPorts(saved []*manifest.Saved, claims *request.ClaimRestorer)
}

// Owners resolves owner references; see package owners.
type Owners interface {
	OwnerKeys(ref *metav1.OwnerReference, namespace string) []state.Key
}

// Network resolves Ingresses; see package network.
type Network interface {
	Resolver(set []manifest.Manifest) *sites.Resolver
}

// Previews keeps a restored preview isolated; see package previews.
type Previews interface {
	RestoreCopy(w *request.Write, saved *manifest.Saved) error
}

// A Restorer writes saved objects.
type Restorer struct{ cfg Config }

// New returns a Restorer.
func New(cfg Config) *Restorer { return &Restorer{cfg: cfg} }

// IsPrerequisite reports whether the admission of other objects depends on this one.
func IsPrerequisite(saved *manifest.Saved) bool {
	return slices.Contains([]string{
		object.KindNamespace, object.KindAddressPool, object.KindIngress, object.KindIngressClass, object.KindRouter,
		object.KindCustomResourceDefinition, builtin.Gateways, object.KindProjectPlacement,
	}, saved.Kind.Name)
}

// Restore writes objects from a snapshot or backup in one transaction. prerequisites holds all
// objects of the whole restore for which IsPrerequisite is true. They are treated as if they
// existed, because they may be written in the same transaction, or not at all in a dry run. The
// writer's Source determines which rules apply.
func (rs *Restorer) Restore(ctx context.Context, by request.Writer, saved []*manifest.Saved, prerequisites []manifest.Manifest, dryRun bool) ([]request.Result, error) {
	changes := make([]request.Change, len(saved))
	for i, item := range saved {
		changes[i] = request.Change{Key: item.Key(), Draft: func(_ context.Context, w *request.Write) error { return rs.draftRestored(w, item) }}
	}
	set := request.NewSet(by, request.Options{DryRun: dryRun}, changes...)
	set.Given = prerequisites
	set.Restore = &request.RestoreSet{Saved: saved}
	set.Finish = func(ops []*logv1.Op) ([]*logv1.Op, error) {
		versions, err := rs.restoreVersions(saved, set.Results(), prerequisites)
		if err != nil || dryRun {
			return nil, err
		}
		return rs.linkRestored(append(ops, versions...), saved)
	}
	if err := rs.cfg.Path.Run(ctx, set); err != nil {
		return nil, err
	}
	return set.Results(), nil
}

// ReviewRestore is a dry run of Restore for an object that can only be written after a deletion. It
// calls the webhooks and admission policies, but skips the rules that depend on other objects. If
// recreate is true, the object's predecessor counts as deleted.
func (rs *Restorer) ReviewRestore(ctx context.Context, by request.Writer, saved *manifest.Saved, recreate bool) (action string, _ error) {
	c := request.Change{Key: saved.Key(), Draft: func(_ context.Context, w *request.Write) error {
		if recreate {
			w.Before = nil
			w.Unsealed = nil
			w.Old = nil
		}
		return rs.draftRestored(w, saved)
	}}
	w := rs.cfg.Path.Prepare(ctx, request.NewSet(by, request.Options{DryRun: true}, c), c)

	var rejected reject.List
	if !rejected.Add(c.Key, w.Err) {
		return "", w.Err
	}
	return w.Result.Action, rejected.Err()
}

// draftRestored makes the saved object the desired one.
func (rs *Restorer) draftRestored(w *request.Write, saved *manifest.Saved) error {
	if err := lookup.CheckNamespace(rs.cfg.Rows(), w.Key.Namespace, w.Set.Given); err != nil {
		return err
	}
	w.Saved = saved
	w.Tracked = saved.IsExtension()
	if w.Before != nil {
		next, action, err := saved.Update(w.Unsealed)
		if err != nil {
			return err
		}
		w.SetNext(next, action)
		if text := saved.OtherVolume(next); text != "" {
			w.Result.Action += ": " + text
		}
		return rs.cfg.Previews.RestoreCopy(w, saved)
	}
	next, err := saved.Create(rs.cfg.UID(), rs.cfg.Now())
	if err != nil {
		return err
	}
	w.SetNext(next, manifest.Created)
	if err := rs.cfg.Previews.RestoreCopy(w, saved); err != nil {
		return err
	}
	if saved.Start != nil {
		w.Result.Action += saved.Start.Text()
	}
	if claim, ok := next.(*corev1.PersistentVolumeClaim); ok && storage.Provisioned(claim.Spec.VolumeName) && !lookup.HasVolume(rs.cfg.Rows(), claim) {
		w.Result.Action += " without its data: " + storage.RestoreCommand(claim.Namespace, claim.Name)
	}
	if mutatesPods(next) {
		w.Result.Warnings = []string{describe.Key(w.Key) + " is restored last, so it may miss the Pods of restored workloads; restart the workloads that depend on it"}
	}
	return nil
}

// Reclaim gives a restored object what the cluster had granted it, as far as that is still
// available: addresses, ports, hosts and its activation.
func (rs *Restorer) Reclaim(w *request.Write) error {
	if svc, ok := w.Next.(*corev1.Service); ok {
		dropped, err := rs.cfg.Addresses.DropUnavailable(svc, w.Saved.Original().(*corev1.Service))
		if err != nil {
			return err
		}
		for _, text := range dropped {
			w.Result.Warnings = append(w.Result.Warnings, describe.Key(w.Key)+" cannot keep "+text)
		}
	}
	if pool, ok := w.Next.(*object.AddressPool); ok {
		old, _ := w.Old.(*object.AddressPool)
		networking.PauseRestored(pool, old)
		if pool.Status.Paused {
			w.Result.Warnings = append(w.Result.Warnings, fmt.Sprintf("%s is paused; to take its addresses from the original cluster, run %q", describe.Key(w.Key), pool.ResumeCommand()))
		}
	}
	if b, ok := authz.BindingOf(w.Saved.Original()); ok {
		rbac.SetActive(w.Next, b.Active)
	}
	if w.Key.Kind == admissionpolicy.KindPolicy {
		admissionpolicy.SetActive(w.Next, admissionpolicy.IsActive(w.Saved.Original()))
	}
	if ns, ok := w.Next.(*corev1.Namespace); ok {
		podsecurity.SetActive(ns, podsecurity.IsActive(w.Saved.Original().(*corev1.Namespace)))
	}
	w.Result.Warnings = append(w.Result.Warnings, restore(w.Set.Restore.Claims, w.Next, w.Saved)...)
	return nil
}

// BeginRestore prepares one attempt to commit the set of a restore. The caller holds the allocation lock.
func (rs *Restorer) BeginRestore(set *request.Set) {
	set.Restore.Claims = rs.newClaimRestorer(set.Given)
	rs.cfg.Addresses.RestoreRouterPorts(set.Restore.Saved, set.Restore.Claims)
}

func (rs *Restorer) newClaimRestorer(prerequisites []manifest.Manifest) *request.ClaimRestorer {
	c := &request.ClaimRestorer{Resolver: rs.cfg.Network.Resolver(prerequisites), Restored: map[state.Key]bool{}, Now: rs.cfg.Now()}
	for i := range prerequisites {
		c.Restored[prerequisites[i].Key()] = true
	}
	return c
}

// restore records the host claims of obj, if it is an Ingress or a Gateway, and returns warnings.
func restore(c *request.ClaimRestorer, obj object.Object, saved *manifest.Saved) (out []string) {
	var lost []string
	if ing, ok := obj.(*networkingv1.Ingress); ok {
		lost = c.Resolver.RestoreClaims(ing, ingress.ClaimsOf(saved.Original()), c.Restored, c.Now)
	} else if saved.Kind.Name == builtin.Gateways {
		lost = c.Resolver.RestoreGatewayClaims(obj, ingress.ClaimsOf(saved.Original()), c.Restored)
	}
	for _, host := range lost {
		out = append(out, fmt.Sprintf("%s does not serve %s, which belongs to another namespace", describe.Key(saved.Key()), route.HostText(host)))
	}
	return out
}
