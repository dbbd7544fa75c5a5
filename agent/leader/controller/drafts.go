package controller

import (
	"context"
	"crypto/sha256"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// An Admitter calls admission webhooks and enforces policies for the objects that controllers create.
type Admitter interface {
	// MatchesCreate reports whether a webhook or a policy may apply to the creation of obj. It must not
	// block, because the caller holds the turn that all controllers need.
	MatchesCreate(obj object.Object) bool
	// MutatesCreate is like MatchesCreate, but only for the webhooks that can change obj.
	MutatesCreate(obj object.Object) bool
	// AdmitCreate calls the webhooks and returns the mutated object. It does not modify obj.
	AdmitCreate(ctx context.Context, by user.Info, obj object.Object) (object.Object, error)
}

// ReasonFailedCreate is the reason of the Events and conditions that report a refused object.
const ReasonFailedCreate = "FailedCreate"

const (
	maxCalls         = 256 // concurrent admissions
	maxCallsPerOwner = 8
	minDraftBackoff  = 250 * time.Millisecond
	maxDraftBackoff  = 16 * time.Second
	// draftLifetime is how long an admitted object may be used, and how long the drafts of an owner
	// are kept after its last plan. It must exceed maxDraftBackoff.
	draftLifetime = time.Minute
	// refusalInterval is the minimum interval between two Events about an owner's refused drafts.
	refusalInterval = time.Minute
)

// drafts holds the objects that controllers have planned and that webhooks must admit before they
// are stored. A plan never waits for a webhook: it leaves the object out, and its owner is requeued
// when the result is known. The next plan asks for an equal object and gets the admitted one.
//
// Drafts exist only in memory. A new leader plans and admits them again.
type drafts struct {
	term  *Term
	calls chan struct{} // limits concurrent admissions
	wg    sync.WaitGroup

	mu     sync.Mutex
	owners map[state.Key]*draftOwner
	byUID  map[string]*draft // admitted drafts
}

// A draftOwner holds the drafts that the last plan of one object asked for.
type draftOwner struct {
	about    Subject
	requeue  func()
	calls    chan struct{}
	groups   map[[sha256.Size]byte]*draftGroup
	expiry   *time.Timer
	reported time.Time // time of the last Event
}

// A draftGroup holds drafts that differ only in their identity, such as the Pods of a Revision.
// They share a backoff, so a corrected template is tried at once.
type draftGroup struct {
	drafts  []*draft
	backoff time.Duration // zero unless the last admission failed
	retryAt time.Time
	refusal string
}

// A draft is one object that is being admitted, or that is admitted and not stored yet.
type draft struct {
	group  *draftGroup
	cancel context.CancelFunc

	admitted object.Object // nil until the webhooks have answered
	size     int           // of admitted, in bytes
	at       time.Time     // when it was admitted
}

func newDrafts(t *Term) *drafts {
	return &drafts{term: t, calls: make(chan struct{}, maxCalls), owners: map[state.Key]*draftOwner{}, byUID: map[string]*draft{}}
}

// close cancels all admissions and waits for them to return.
func (ds *drafts) close() {
	ds.mu.Lock()
	for key := range ds.owners {
		ds.forget(key)
	}
	ds.mu.Unlock()
	ds.wg.Wait()
}

// forget drops all drafts of an owner. The caller holds mu.
func (ds *drafts) forget(key state.Key) {
	o := ds.owners[key]
	o.expiry.Stop()
	for _, g := range o.groups {
		ds.truncate(g, 0)
	}
	delete(ds.owners, key)
}

// expire drops the drafts of an owner that is no longer planned, usually because it was deleted.
func (ds *drafts) expire(key state.Key, o *draftOwner) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	switch {
	case ds.owners[key] != o:
	case len(o.calls) > 0:
		o.expiry.Reset(draftLifetime)
	default:
		ds.forget(key)
		o.requeue()
	}
}

// truncate drops all but the first n drafts of a group. The caller holds mu.
func (ds *drafts) truncate(g *draftGroup, n int) {
	for len(g.drafts) > n {
		ds.drop(g.drafts[len(g.drafts)-1])
	}
}

// drop removes a draft and cancels its admission. The caller holds mu.
func (ds *drafts) drop(d *draft) {
	d.cancel()
	d.group.drafts = slices.DeleteFunc(d.group.drafts, func(other *draft) bool { return other == d })
	if d.admitted != nil {
		delete(ds.byUID, string(d.admitted.GetUID()))
	}
}

// consume drops the drafts that ops store, so that no UID is used twice.
func (ds *drafts) consume(ops []*logv1.Op) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if len(ds.byUID) == 0 {
		return
	}
	for _, op := range ops {
		if d := ds.byUID[op.GetPut().GetUid()]; d != nil {
			ds.drop(d)
		}
	}
}

// admit calls the webhooks for a draft, records the result and requeues the owner. ctx is canceled
// when the draft is dropped.
func (ds *drafts) admit(ctx context.Context, o *draftOwner, d *draft, r request) {
	for _, limit := range []chan struct{}{o.calls, ds.calls} {
		select {
		case limit <- struct{}{}:
			defer func() { <-limit }()
		case <-ctx.Done():
			return
		}
	}
	ds.mu.Lock()
	if time.Now().Before(d.group.retryAt) { // an equal draft was refused in the meantime
		ds.drop(d)
	}
	ds.mu.Unlock()
	if ctx.Err() != nil {
		return
	}
	admitted, size, err := ds.term.review(ctx, r)

	ds.mu.Lock()
	defer ds.mu.Unlock()
	if ctx.Err() != nil {
		return
	}
	defer o.requeue()
	g := d.group
	now := time.Now()
	if err == nil {
		d.admitted = admitted
		d.size = size
		d.at = now
		g.backoff = 0
		g.retryAt = time.Time{}
		g.refusal = ""
		ds.byUID[string(admitted.GetUID())] = d
		return
	}
	ds.drop(d)
	if now.Before(g.retryAt) {
		return // concurrent failures count once
	}
	g.backoff = min(max(2*g.backoff, minDraftBackoff), maxDraftBackoff)
	g.retryAt = now.Add(g.backoff)
	g.refusal = "cannot create " + r.subject() + ": " + kind.ClipTo(kind.OneLine(err.Error()), 1000)
	time.AfterFunc(g.backoff, o.requeue)
	if o.reported.IsZero() || now.Sub(o.reported) >= refusalInterval {
		o.reported = now
		ds.term.Events.Add(NewEvent(o.about, corev1.EventTypeWarning, ReasonFailedCreate, g.refusal))
	}
}
