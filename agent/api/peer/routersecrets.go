package peer

import (
	"context"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// routerSecretsPartBytes is the size at which an update is split across messages.
const routerSecretsPartBytes = 256 << 10

// RouterSecrets streams the Secrets that the calling node's router needs.
func (h *routerHandler) RouterSecrets(
	ctx context.Context, _ *skeinv1.RouterSecretsRequest, stream skeinv1connect.RouterPeerServiceRouterSecretsServerStream,
) error {
	if !h.IsVoter() || !h.Cfg.Consensus.CaughtUp() {
		return backend.ErrNotLeader // missing rows would look like deletions
	}
	ctx, cancel := h.UntilLeaderChange(ctx)
	defer cancel()
	return h.SendRouterSecrets(ctx, stream.Send)
}

// SendRouterSecrets sends the Secrets that Sites and TLSCertificates reference, followed by changes
// to them, until ctx is done. A voter calls SendRouterSecrets directly for its own node.
func (s *Server) SendRouterSecrets(ctx context.Context, send func(*skeinv1.RouterSecretsResponse) error) error {
	selectors := []state.Selector{
		{Kind: object.KindRouter}, {Kind: object.KindSite}, {Kind: object.KindTLSCertificate}, {Kind: object.KindSecret},
	}
	var set *routerSecretSet
	for b, err := range state.Whole(s.Cfg.Consensus.Store().Follow(ctx, 0, "", selectors)) {
		if err != nil {
			return err
		}
		if b.Reset {
			set = &routerSecretSet{refs: map[state.Key][]secretRef{}, uses: map[string]map[secretUse]int{}, sent: map[string]sentSecret{}}
		}
		dirty, configChanged := s.updateRefs(set, b)
		if !b.Reset && !configChanged && len(dirty) == 0 {
			continue
		}
		// Send even an empty update, because the node reports the update's log index as applied.
		part := &skeinv1.RouterSecretsResponse{Reset_: b.Reset}
		size := 0
		for _, name := range slices.Sorted(maps.Keys(dirty)) {
			size += s.addSecret(part, set, name)
			if size < routerSecretsPartBytes {
				continue
			}
			part.More = true
			if err := send(part); err != nil {
				return err
			}
			part = &skeinv1.RouterSecretsResponse{}
			size = 0
		}
		part.Index = b.Index
		part.StoreId = b.StoreID
		if err := send(part); err != nil {
			return err
		}
	}
	return nil
}

// A secretUse is the set of purposes for which the router uses a Secret. It determines which
// entries of the Secret are sent.
type secretUse uint8

const (
	useCertificate secretUse = 1 << iota
	usePasswordFile
	usePasswordMap
)

func (u secretUse) includes(entry string) bool {
	return u&usePasswordMap != 0 || u&usePasswordFile != 0 && entry == "auth" ||
		u&useCertificate != 0 && (entry == corev1.TLSCertKey || entry == corev1.TLSPrivateKeyKey)
}

type secretRef struct {
	name string // namespace/name
	use  secretUse
}

type sentSecret struct {
	version uint64
	use     secretUse
}

// A routerSecretSet tracks the referenced Secrets and which versions of them one node has received.
type routerSecretSet struct {
	refs map[state.Key][]secretRef    // by Site or TLSCertificate
	uses map[string]map[secretUse]int // reference counts by Secret
	sent map[string]sentSecret
}

// updateRefs applies a batch to set. It returns the Secrets that may need to be sent or deleted,
// and whether any object other than a Secret changed.
func (s *Server) updateRefs(set *routerSecretSet, b state.Batch) (dirty map[string]bool, configChanged bool) {
	dirty = map[string]bool{}
	update := func(key state.Key, refs []secretRef) {
		if key.Kind == object.KindSecret {
			if name := key.Namespace + "/" + key.Name; set.uses[name] != nil {
				dirty[name] = true
			}
			return
		}
		configChanged = true
		set.count(set.refs[key], -1, dirty)
		set.count(refs, 1, dirty)
		set.refs[key] = refs
		if len(refs) == 0 {
			delete(set.refs, key)
		}
	}
	for _, key := range b.Deletes {
		update(key, nil)
	}
	for _, row := range b.Puts {
		refs, err := secretRefs(row)
		if err != nil {
			s.Log.Error("failed to decode object", "key", row.Key, "err", err)
		}
		update(row.Key, refs)
	}
	return dirty, configChanged
}

func (set *routerSecretSet) count(refs []secretRef, delta int, dirty map[string]bool) {
	for _, ref := range refs {
		dirty[ref.name] = true
		uses := set.uses[ref.name]
		if uses == nil {
			uses = map[secretUse]int{}
			set.uses[ref.name] = uses
		}

		uses[ref.use] += delta
		if uses[ref.use] == 0 {
			delete(uses, ref.use)
		}
		if len(uses) == 0 {
			delete(set.uses, ref.name)
		}
	}
}

// secretRefs returns the Secrets that a Site or a TLSCertificate references.
func secretRefs(row *state.Row) ([]secretRef, error) {
	var refs []secretRef
	switch row.Key.Kind {
	case object.KindSite:
		site, err := object.Decode[ingress.Site](row)
		if err != nil {
			return nil, err
		}
		if site.Spec.Secret != "" {
			refs = append(refs, secretRef{site.Spec.Secret, useCertificate})
		}
		for i := range site.Spec.Rules {
			switch auth := site.Spec.Rules[i].Options.BasicAuth; {
			case auth == nil:
			case auth.Map:
				refs = append(refs, secretRef{auth.Secret, usePasswordMap})
			default:
				refs = append(refs, secretRef{auth.Secret, usePasswordFile})
			}
		}
	case object.KindTLSCertificate:
		cert, err := object.Decode[ingress.TLSCertificate](row)
		if err != nil {
			return nil, err
		}
		if strings.HasPrefix(cert.Status.Secret, ingress.SystemNamespace+"/") {
			refs = append(refs, secretRef{cert.Status.Secret, useCertificate})
		}
	}
	return refs, nil
}

// addSecret adds to part the put or delete, if any, that brings the node's copy of a Secret up to
// date. It returns the number of bytes added.
func (s *Server) addSecret(part *skeinv1.RouterSecretsResponse, set *routerSecretSet, name string) int {
	var use secretUse
	for u := range set.uses[name] {
		use |= u
	}
	key := state.Key{Kind: object.KindSecret}
	key.Namespace, key.Name, _ = strings.Cut(name, "/")
	sent, wasSent := set.sent[name]
	if row, ok := s.Cfg.Consensus.Store().Get(key); ok && use != 0 {
		if sent == (sentSecret{row.Version, use}) {
			return 0
		}
		data, size, err := s.secretEntries(row, use)
		if err == nil {
			set.sent[name] = sentSecret{row.Version, use}
			part.Puts = append(part.Puts, &skeinv1.RouterSecret{Name: name, Data: data})
			return len(name) + size
		}
		s.Log.Error("failed to read Secret for the router", "name", name, "err", err) // affects only the Sites that use the Secret
	}
	if !wasSent {
		return 0
	}
	delete(set.sent, name)
	part.Deletes = append(part.Deletes, name)
	return len(name)
}

// secretEntries returns the decrypted entries of a Secret that are needed for use, and their total
// size.
func (s *Server) secretEntries(row *state.Row, use secretUse) (data map[string][]byte, size int, err error) {
	if s.Cfg.Sealer == nil {
		return nil, 0, store.ErrNoSealer
	}
	secret, err := object.OpenSecret(row, s.Cfg.Sealer)
	if err != nil {
		return nil, 0, err
	}
	data = map[string][]byte{}
	for entry, value := range secret.Data {
		if use.includes(entry) {
			data[entry] = value
			size = size + len(entry) + len(value)
		}
	}
	return data, size, nil
}
