package addressroute

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/network/addressprovider"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/outward"
)

const (
	callTimeout = 30 * time.Second
	// A failed call is retried after a delay that doubles from firstRetry to maxRetry.
	firstRetry = 250 * time.Millisecond
	maxRetry   = 15 * time.Second
	// A successful call is repeated after a delay that doubles from firstCheck to maxCheck.
	firstCheck = 2 * time.Second
	maxCheck   = time.Minute
	// If the provider keeps refusing a node for firstRefusal, another node is tried. A node that it has
	// refused before is tried for laterRefusal, which limits the moves while it refuses every node.
	firstRefusal = 1500 * time.Millisecond
	laterRefusal = time.Minute
	// refusalMemory is how long other nodes are preferred to one that the provider has refused.
	refusalMemory = 10 * time.Minute
)

// A worker keeps one address routed to one node.
type worker struct {
	*Manager
	target
	failing bool // an Event has reported that its calls fail
	// refusedSince is when the provider began to refuse the node, or when that was last recorded. It is
	// zero unless the last call was refused.
	refusedSince time.Time
}

func (w *worker) run(ctx context.Context) {
	watch := w.Store.Changed(state.Selector{Kind: object.KindSecret, Namespace: ingress.SystemNamespace})
	defer watch.Close()
	retry := firstRetry
	check := firstCheck
	for {
		version := w.secretVersion()
		err := w.sync(ctx)
		delay := check
		if err == nil {
			retry = firstRetry
			check = min(2*check, maxCheck)
		} else {
			delay = retry
			retry = min(2*retry, maxRetry)
			check = firstCheck
		}
		if limit, ok := errors.AsType[*addressprovider.RateLimitError](err); ok {
			delay = max(delay, min(limit.RetryAfter, maxCheck))
		}
		for due, waiting := time.After(delay), true; waiting; {
			select {
			case <-ctx.Done():
				return
			case <-due:
				waiting = false
			case <-watch.C():
				waiting = w.secretVersion() == version
			}
		}
	}
}

// sync calls the provider once and records the outcome.
func (w *worker) sync(ctx context.Context) error {
	callCtx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := w.Consensus.Confirm(callCtx); err != nil { // another leader may have moved the address
		return err
	}
	start := w.Now()
	result, failure := w.call(callCtx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if failure != nil && callCtx.Err() != nil {
		failure = &addressprovider.RefusedError{Err: fmt.Errorf("the provider (%s) did not finish within %v", w.provider.Type, callTimeout)}
	}
	if _, refused := errors.AsType[*addressprovider.RefusedError](failure); !refused {
		w.refusedSince = time.Time{}
	} else if w.refusedSince.IsZero() {
		w.refusedSince = start
	}
	if err := w.record(ctx, result, failure); err != nil {
		w.Log.Warn("cannot record the route of an address", "addr", w.use.Address, "err", err)
		return err
	}
	return failure
}

func (w *worker) call(ctx context.Context) (addressprovider.Result, error) {
	provider, err := w.open()
	if err != nil {
		return addressprovider.Result{}, err
	}
	req := addressprovider.Request{Address: w.use.Address, Pool: w.pool, Generation: w.use.Generation}
	if w.cfg.Cluster != nil {
		req.Cluster = w.cfg.Cluster()
	}
	for _, row := range w.Store.List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return addressprovider.Result{}, err
		}
		node := addressprovider.Node{Name: n.Name, Address: networking.NodeIP(n), Server: n.Annotations[networking.AnnotationServer], OtherAddresses: networking.OwnAddresses(n)}
		req.Nodes = append(req.Nodes, node)
		if n.Name == w.use.Node {
			req.Node = node
		}
	}
	if req.Node.Name == "" {
		return addressprovider.Result{}, fmt.Errorf("node %s has been removed", w.use.Node)
	}
	slices.SortFunc(req.Nodes, func(a, b addressprovider.Node) int { return strings.Compare(a.Name, b.Name) })
	return provider.Route(ctx, req)
}

func (w *worker) secretKey() state.Key {
	return state.Key{Kind: object.KindSecret, Namespace: ingress.SystemNamespace, Name: w.provider.Secret}
}

func (w *worker) secretVersion() uint64 {
	if row, ok := w.Store.Get(w.secretKey()); ok {
		return row.Version
	}
	return 0
}

// open returns the provider, with the current contents of its Secret.
func (w *worker) open() (addressprovider.Provider, error) {
	name := "secret " + ingress.SystemNamespace + "/" + w.provider.Secret
	var c addressprovider.Credentials
	if w.provider.Secret != "" {
		row, ok := w.Store.Get(w.secretKey())
		if !ok {
			return nil, errors.New(name + " does not exist")
		}
		secret, err := object.OpenSecret(row, w.Sealer)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		c = addressprovider.Credentials{Token: strings.TrimSpace(string(secret.Data["token"])), URL: strings.TrimSpace(string(secret.Data["url"])), CA: secret.Data["ca.crt"]}
	}
	if w.provider.Type == networking.ProviderProgram {
		if w.cfg.Program == "" {
			return nil, fmt.Errorf("the leader %s has no program; set SKEIN_ADDRESS_PROGRAM there", w.Name)
		}
		return addressprovider.NewProgram(w.cfg.Program, c.Token), nil
	}
	open := addressprovider.NewWebhook
	dial := w.cfg.Dial
	if w.provider.Type == networking.ProviderHetzner {
		open = addressprovider.NewHetzner
	}
	if dial == nil {
		dial = outward.Dial
	}
	provider, err := open(c, dial)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return provider, nil
}
