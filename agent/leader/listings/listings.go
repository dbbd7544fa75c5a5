// Package listings maintains the Listings from which the nodes answer on discovery sockets. A Listing
// changes only when a proxy must act: it is the same before, during and after the replacement of a Pod.
package listings

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/discovery"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// minInterval batches the changes of busy projects.
	minInterval = 50 * time.Millisecond
	// retryInterval is the time between attempts after an error.
	retryInterval = 5 * time.Second
)

// reasonUnlisted is the reason of the Events about services that a proxy cannot see.
const reasonUnlisted = "NotListed"

type maintainer struct {
	*controller.Term
	namespaces *state.Mirror // with the previews
	projects   *state.Mirror // the objects of the listed namespaces; nil if there are none

	grants map[string][]string // what the socket of each namespace may list
	logs   map[string]bool     // the namespaces with the grant for logs
	marked map[string]bool     // the namespaces with discovery.AnnotationListed
	listed []string            // sorted
	dirty  map[string]bool     // the namespaces whose services may have changed
	warned map[string][]omission
}

// Run maintains all Listings until ctx is canceled. Without a grant, it only reads each Namespace.
func Run(ctx context.Context, t *controller.Term) error {
	m := &maintainer{
		Term: t, namespaces: t.Store.Mirror(state.Selector{Kind: object.KindNamespace}, state.Selector{Kind: object.ProjectCopyKey("").Kind}),
		grants: map[string][]string{}, logs: map[string]bool{}, marked: map[string]bool{}, dirty: map[string]bool{}, warned: map[string][]omission{},
	}
	defer m.namespaces.Close()
	defer m.follow(nil)

	for {
		var retry <-chan time.Time
		err := m.sync(ctx)
		switch {
		case err == nil, ctx.Err() != nil:
		case controller.IsConflict(err):
			retry = time.After(minInterval)
		default:
			t.Log.Warn("cannot list services for discovery sockets", "err", err)
			retry = time.After(retryInterval)
		}

		var projectChanged <-chan struct{}
		if m.projects != nil {
			projectChanged = m.projects.C()
			select {
			case <-ctx.Done():
			case <-time.After(minInterval):
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.namespaces.C():
		case <-projectChanged:
		case <-retry:
		}
	}
}

// sync writes the services before the grants, so that a socket never lacks a project that it should list.
func (m *maintainer) sync(ctx context.Context) error {
	errs := []error{m.readGrants()}
	visible := m.visibleByProxy()
	listed := slices.Concat(slices.Collect(maps.Values(visible))...)
	slices.Sort(listed)
	m.follow(slices.Compact(listed))

	for namespace := range m.dirty {
		if err := m.writeServices(ctx, namespace); err != nil {
			errs = append(errs, fmt.Errorf("namespace %s: %w", namespace, err))
			continue
		}
		delete(m.dirty, namespace)
	}

	for _, row := range m.Store.List(listing.KindListing, "", "") {
		errs = append(errs, m.writeGrant(ctx, row, visible[row.Key.Namespace]))
	}
	for _, namespace := range slices.Concat(m.listed, slices.Collect(maps.Keys(m.marked))) {
		errs = append(errs, m.mark(ctx, namespace))
	}
	return errors.Join(errs...)
}

func (m *maintainer) readGrants() error {
	removed, put := m.namespaces.Update()
	for _, row := range slices.Concat(removed, put) {
		if row.Key.Kind == object.KindNamespace {
			delete(m.grants, row.Key.Name)
			delete(m.logs, row.Key.Name)
			delete(m.marked, row.Key.Name)
		}
	}

	var errs []error
	for _, row := range put {
		if row.Key.Kind != object.KindNamespace {
			continue
		}
		ns, err := object.Decode[corev1.Namespace](row)
		if err != nil {
			errs = append(errs, err)
			continue
		}

		if names := discovery.Visible(ns.Name, ns.Annotations); names != nil {
			m.grants[ns.Name] = names
			m.logs[ns.Name] = discovery.LogsGranted(ns.Annotations)
		}
		if ns.Annotations[discovery.AnnotationListed] != "" {
			m.marked[ns.Name] = true
		}
	}
	return errors.Join(errs...)
}

// visibleByProxy returns the grants without the namespaces that do not exist. A preview has the labels
// of production, so only its own socket lists it.
func (m *maintainer) visibleByProxy() map[string][]string {
	visible := map[string][]string{}
	for proxy, names := range m.grants {
		for _, name := range names {
			_, isPreview := m.Store.Get(object.ProjectCopyKey(name))
			hidden := isPreview && name != proxy
			if !hidden && m.isActive(name) && m.isActive(proxy) {
				visible[proxy] = append(visible[proxy], name)
			}
		}
	}
	return visible
}

func (m *maintainer) isActive(namespace string) bool {
	row, exists := m.Store.Get(state.Key{Kind: object.KindNamespace, Name: namespace})
	if !exists {
		return false
	}
	meta, err := object.Meta(row)
	return err == nil && meta.GetDeletionTimestamp() == nil // readGrants reports the error
}

// follow watches the listed namespaces, and adds those that have changed to dirty.
func (m *maintainer) follow(listed []string) {
	if !slices.Equal(listed, m.listed) {
		if m.projects != nil {
			m.projects.Close()
		}
		m.projects = nil
		m.listed = listed
		maps.DeleteFunc(m.dirty, func(namespace string, _ bool) bool { return !m.isListed(namespace) })
		maps.DeleteFunc(m.warned, func(namespace string, _ []omission) bool { return !m.isListed(namespace) })

		var selectors []state.Selector
		for _, namespace := range listed {
			m.dirty[namespace] = true
			for _, kind := range append(kindsWithPods(), object.KindService, release.KindHistory, listing.KindListing) {
				selectors = append(selectors, state.Selector{Kind: kind, Namespace: namespace})
			}
		}
		if len(selectors) > 0 {
			m.projects = m.Store.Mirror(selectors...)
		}
	}

	if m.projects != nil {
		removed, put := m.projects.Update()
		for _, row := range slices.Concat(removed, put) {
			m.dirty[row.Key.Namespace] = true
		}
	}
}

func (m *maintainer) isListed(namespace string) bool { return slices.Contains(m.listed, namespace) }

func (m *maintainer) writeServices(ctx context.Context, namespace string) error {
	stored := &listing.Listing{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: listing.Name}}
	var version uint64
	if row, exists := m.Store.Get(object.ListingKey(namespace)); exists {
		var err error
		if stored, err = object.Decode[listing.Listing](row); err != nil {
			return err
		}
		version = row.Version
	}

	p, err := observe(m.Store, namespace)
	if err != nil {
		return err
	}
	services, omitted := p.next(stored.Services)
	m.warn(namespace, omitted)
	if version != 0 && equality.Semantic.DeepEqual(services, stored.Services) {
		return nil
	}

	if version == 0 {
		stored.UID = types.UID(m.UID())
		stored.CreationTimestamp = controller.Stamp(m.Now())
	}
	stored.Services = services
	return m.put(ctx, stored, version)
}

func (m *maintainer) warn(namespace string, omitted []omission) {
	for _, o := range omitted {
		if !slices.Contains(m.warned[namespace], o) {
			m.Events.Add(controller.NewEvent(o.about, corev1.EventTypeWarning, reasonUnlisted, "the discovery socket does not list this service: "+o.why))
		}
	}
	m.warned[namespace] = omitted
}

// writeGrant sets Listing.Visible and Listing.Logs, or deletes a Listing that no socket lists.
func (m *maintainer) writeGrant(ctx context.Context, row *state.Row, visible []string) error {
	if !m.isListed(row.Key.Namespace) {
		_, err := m.Commit(ctx, []*logv1.Op{object.Remove(row, m.Now())})
		return err
	}
	stored, err := object.Decode[listing.Listing](row)
	if err != nil {
		return err
	}

	visible = slices.DeleteFunc(slices.Clone(visible), func(namespace string) bool {
		_, written := m.Store.Get(object.ListingKey(namespace))
		return !written
	})
	logs := m.logs[row.Key.Namespace]
	if slices.Equal(visible, stored.Visible) && logs == stored.Logs {
		return nil
	}
	stored.Visible = visible
	stored.Logs = logs
	return m.put(ctx, stored, row.Version)
}

// mark sets or removes discovery.AnnotationListed.
func (m *maintainer) mark(ctx context.Context, namespace string) error {
	listed := m.isListed(namespace)
	row, exists := m.Store.Get(state.Key{Kind: object.KindNamespace, Name: namespace})
	if !exists || listed == m.marked[namespace] {
		return nil
	}
	ns, err := object.Decode[corev1.Namespace](row)
	if err != nil {
		return err
	}

	delete(ns.Annotations, discovery.AnnotationListed)
	if listed {
		metav1.SetMetaDataAnnotation(&ns.ObjectMeta, discovery.AnnotationListed, "true")
	}
	return m.put(ctx, ns, row.Version)
}

func (m *maintainer) put(ctx context.Context, obj object.Object, version uint64) error {
	op, err := object.Put(obj, version)
	if err != nil {
		return err
	}
	_, err = m.Commit(ctx, []*logv1.Op{op})
	return err
}
