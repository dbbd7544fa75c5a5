package leader

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Gossip key rotation timing. Every agent must learn of one step before the next begins. An agent
// that was offline for longer gets the keys from the leader's stream, which does not depend on
// gossip.
const (
	keyLifetime     = 24 * time.Hour
	keyStepInterval = 10 * time.Minute
	keyBytes        = 32
)

// A keyring rotates the gossip encryption keys.
type keyring struct{ *controller.Term }

func (k *keyring) controller() *controller.Controller {
	return &controller.Controller{Name: "keyring", Queue: controller.NewQueue(), Reconcile: k.reconcile, Resync: time.Minute}
}

// reconcile creates the Keyring if it is missing, and performs the next rotation step when it is
// due.
func (k *keyring) reconcile(ctx context.Context, _ state.Key) error {
	for range 5 {
		requeueAfter, err := k.rotateKey(ctx)
		if controller.IsConflict(err) {
			continue
		}
		if err != nil {
			return err
		}
		return reconcile.After(requeueAfter)
	}
	return errors.New("too many conflicts updating the keyring")
}

func (k *keyring) rotateKey(ctx context.Context) (requeueAfter time.Duration, err error) {
	key := state.Key{Kind: object.KindKeyring, Name: object.KeyringName}
	ring := &object.Keyring{ObjectMeta: metav1.ObjectMeta{
		Name: key.Name, UID: types.UID(k.UID()), CreationTimestamp: controller.Stamp(k.Now()),
	}}
	version := uint64(0)
	if row, ok := k.Store.Get(key); ok {
		if ring, err = object.Decode[object.Keyring](row); err != nil {
			return 0, err
		}
		version = row.Version
	} else if !k.hasNodes() {
		// The cluster is still being bootstrapped. The Keyring must start with the key that the
		// first node already uses.
		return time.Second, nil
	}
	now := k.Now()
	keys, requeueAfter := nextKeys(ring.Spec.Keys, now, generateKey)
	if keys == nil {
		return requeueAfter, nil
	}
	ring.Spec.Keys = keys
	op, err := object.Put(ring, version)
	if err != nil {
		return 0, err
	}
	if _, err := k.Consensus.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		return 0, fmt.Errorf("write keyring: %w", err)
	}
	k.Log.Info("rotated gossip keys", "count", len(keys))
	_, requeueAfter = nextKeys(keys, now, generateKey)
	return requeueAfter, nil
}

func (k *keyring) hasNodes() bool {
	k.Cache.Lock()
	defer k.Cache.Unlock()
	return len(k.Cache.Nodes) > 0
}

// nextKeys plans the next rotation step: add a new key for decryption only, make it the primary
// key, then remove the old key. It returns nil keys if no step is due, and always returns the time
// until the next check. The first key encrypts and all keys decrypt. The order and age of the keys
// identify the current step.
func nextKeys(current []object.SealKey, now time.Time, newKey func(time.Time) object.SealKey) (keys []object.SealKey, requeueAfter time.Duration) {
	if len(current) == 0 {
		return []object.SealKey{newKey(now)}, keyLifetime
	}
	if len(current) == 1 {
		if left := keyLifetime - now.Sub(current[0].Created.Time); left > 0 {
			return nil, left
		}
		return []object.SealKey{current[0], newKey(now)}, keyStepInterval
	}
	first, last := current[0], current[len(current)-1]
	if last.Created.After(first.Created.Time) { // the newest key is not yet the primary
		if left := keyStepInterval - now.Sub(last.Created.Time); left > 0 {
			return nil, left
		}
		return append([]object.SealKey{last}, current[:len(current)-1]...), keyStepInterval
	}
	if left := 2*keyStepInterval - now.Sub(first.Created.Time); left > 0 {
		return nil, left
	}
	return []object.SealKey{first}, keyLifetime
}

func generateKey(now time.Time) object.SealKey {
	key := make([]byte, keyBytes)
	_, _ = rand.Read(key) // never fails
	return object.SealKey{Key: key, Created: controller.Stamp(now)}
}
