package store

import (
	"encoding/json"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// maxState limits all stored objects together, in bytes of JSON. Every voter keeps them in memory.
	maxState = 512 << 20
	// smallGrowth is how much a write may add to a full state by changing an object, or by creating a
	// Lease or a token. Users can therefore still scale, drain and log in, and operators keep running.
	smallGrowth = 2 << 10
)

// capacity estimates the size of the state. It adds the growth of each write to the last
// measurement, because measuring visits every row.
type capacity struct {
	limit int

	mu       sync.Mutex
	used     int
	measured time.Time
}

// reserve reports whether the state has room to grow by the given number of bytes.
func (c *capacity) reserve(rows *state.Store, growth int, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	// The estimate omits deletions and controllers' writes, and includes writes that failed.
	if age := now.Sub(c.measured).Abs(); age >= time.Minute || age >= time.Second && c.used+growth > c.limit {
		c.used = 0
		c.measured = now
		for _, row := range rows.List(state.AllKinds, "", "") {
			c.used += len(row.Body)
		}
	}
	if c.used+growth > c.limit {
		return false
	}
	c.used += growth
	return true
}

// checkCapacity rejects a write that would make the state exceed its limit.
func (s *Store) checkCapacity(w *request.Write, op *logv1.Op) error {
	growth := len(op.GetPut().GetBody())
	if w.Before != nil {
		growth -= len(w.Before.Body)
	}
	if growth <= 0 || w.By.Exempt(request.RuleCapacity) || s.capacity.reserve(s.state(), growth, s.cfg.Now()) {
		return nil
	}
	if growth <= smallGrowth && (w.Before != nil || w.Kind.Name == object.KindLease || w.Kind.Name == object.KindToken) {
		return nil
	}
	return reject.Errorf(Forbidden, "delete objects that are no longer needed, such as old Helm releases and reports",
		"cannot store %s: the cluster's objects have reached their limit of %d MiB%s", describe.Key(object.KeyOf(w.Next)), s.capacity.limit>>20, reject.NothingChanged)
}

// maxRow limits a stored object, in bytes of JSON. It is etcd's default limit in Kubernetes.
const maxRow = 3 << 19

// checkRowSize rejects an operation that stores an oversized object. kubectl's copy of the object
// does not count, because it would halve the limit. ConfigMaps and Secrets only have to fit into
// a transaction: their data is limited separately, and its encoding may be much larger.
//
// Earlier releases stored larger objects, so the limit applies only if the object grows. Their
// manifests must keep working, so skein's own API applies it only to custom objects and definitions.
func checkRowSize(w *request.Write, op *logv1.Op) error {
	size := len(op.GetPut().GetBody())
	if size <= maxRow || !w.By.LimitSize && !request.IsExtension(w.Kind.Name) || w.Before != nil && size <= len(w.Before.Body) {
		return nil
	}
	counted := size
	limit := maxRow
	if w.Kind.Name == object.KindConfigMap || w.Kind.Name == object.KindSecret {
		limit = consensus.MaxTxnBytes * 7 / 8
	} else {
		copied, err := json.Marshal(w.Stored.GetAnnotations()[corev1.LastAppliedConfigAnnotation])
		if err != nil {
			return err
		}
		counted -= len(copied)
	}
	if counted <= limit {
		return nil
	}
	return reject.Errorf(TooLarge, "split it into several objects", "%s is too large: it is %d KiB as JSON, and the limit is %d KiB%s",
		describe.Key(object.KeyOf(w.Next)), (counted+1023)>>10, limit>>10, reject.NothingChanged)
}
