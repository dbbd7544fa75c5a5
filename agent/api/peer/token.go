package peer

import (
	"encoding/json"
	"encoding/pem"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxTokenAge is the maximum age at which a Pod's token is rotated, even if the Pod requested a
// longer lifetime.
const maxTokenAge = 24 * time.Hour

// podToken is a ServiceAccount token that a Pod requests.
type podToken struct {
	key     state.Key
	want    podspec.Token
	account identity.Account
}

func tokensOf(pod *corev1.Pod) (out []podToken) {
	for _, want := range podspec.Tokens(&pod.Spec) {
		out = append(out, podToken{key: object.TokenKey(pod, want), want: want, account: identity.Account{
			Namespace: pod.Namespace, Account: identity.AccountRef{Name: core.AccountOf(&pod.Spec)},
			Pod: &identity.AccountRef{Name: pod.Name, UID: string(pod.UID)}, Node: &identity.AccountRef{Name: pod.Spec.NodeName},
		}})
	}
	return out
}

// issuer returns the token signer. It works on any voter.
func (s *Server) issuer() (*identity.AccountIssuer, error) {
	if s.Cfg.Sealer == nil {
		return nil, store.ErrNoSealer
	}
	return identity.NewAccountIssuer(s.Cfg.Sealer.Mark)
}

// tokens sends the tokens that the node's Pods request, and rotates each after four fifths of its
// lifetime. It returns the time of the next rotation, or zero if there is none.
func (t *podConfigStream) tokens() (next time.Time, changed bool, err error) {
	now := t.server.Cfg.Now()
	emit := func(msg *skeinv1.SourcesResponse) {
		if err == nil {
			changed, err = true, t.send(msg)
		}
	}
	if t.renew == nil {
		t.renew = map[state.Key]time.Time{}
		emit(&skeinv1.SourcesResponse{Put: &skeinv1.Source{Key: sourceKey(object.TokenIssuer), Data: map[string][]byte{corev1.ServiceAccountRootCAKey: t.server.caPEM()}}})
	}
	requested := map[state.Key]bool{}
	var issuer *identity.AccountIssuer
	for _, pod := range t.sources {
		for _, token := range pod.tokens {
			requested[token.key] = true
			due, sent := t.renew[token.key]
			if !sent || !now.Before(due) {
				if issuer == nil {
					var signErr error
					if issuer, signErr = t.server.issuer(); signErr != nil { // keep the stream open for other Pods
						t.server.Log.Error("failed to sign ServiceAccount tokens", "err", signErr)
						return now.Add(time.Minute), changed, err
					}
				}
				lifetime := time.Duration(token.want.Seconds) * time.Second
				text, signErr := issuer.Sign(token.account, token.want.Audience, now, lifetime)
				if signErr != nil {
					return next, changed, signErr
				}
				due = now.Add(min(lifetime*4/5, maxTokenAge))
				t.renew[token.key] = due
				emit(&skeinv1.SourcesResponse{Put: &skeinv1.Source{Key: sourceKey(token.key), Data: map[string][]byte{corev1.ServiceAccountTokenKey: []byte(text)}}})
			}
			if next.IsZero() || due.Before(next) {
				next = due
			}
		}
	}
	for key := range t.renew {
		if !requested[key] {
			delete(t.renew, key)
			emit(&skeinv1.SourcesResponse{Delete: sourceKey(key)})
		}
	}
	return next, changed, err
}

// caPEM returns the cluster's CA certificate in PEM format.
func (s *Server) caPEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Cfg.Cluster.CA})
}

// fillToken adds a token to a Secret of type service-account-token, as Kubernetes does. The token
// is valid for as long as the Secret exists.
func (s *Server) fillToken(secret *corev1.Secret) error {
	if secret.Type != corev1.SecretTypeServiceAccountToken || len(secret.Data[corev1.ServiceAccountTokenKey]) > 0 {
		return nil
	}
	issuer, err := s.issuer()
	if err != nil {
		return err
	}
	text, err := issuer.Sign(identity.Account{
		Namespace: secret.Namespace, Account: identity.AccountRef{Name: secret.Annotations[corev1.ServiceAccountNameKey]},
		Secret: &identity.AccountRef{Name: secret.Name, UID: string(secret.UID)},
	}, "", secret.CreationTimestamp.Time, 0)
	if err != nil {
		return err
	}
	if secret.Data == nil {
		secret.Data = map[string][]byte{}
	}
	secret.Data[corev1.ServiceAccountTokenKey] = []byte(text)
	secret.Data[corev1.ServiceAccountNamespaceKey] = []byte(secret.Namespace)
	secret.Data[corev1.ServiceAccountRootCAKey] = s.caPEM()
	return nil
}

// Paths of the documents needed to verify tokens. They are the same as in the Kubernetes API.
const (
	PathDiscovery   = "/.well-known/openid-configuration"
	PathAccountKeys = "/openid/v1/jwks"
)

// Discovery serves the OpenID discovery document, which names the issuer and the location of its
// keys.
func (s *Server) Discovery(w http.ResponseWriter, _ *http.Request) {
	s.writeJSON(w, "application/json", map[string]any{
		"issuer": identity.AccountIssuerURL, "jwks_uri": "https://" + s.Cfg.Cluster.Advertise().String() + PathAccountKeys,
		"response_types_supported": []string{"id_token"}, "subject_types_supported": []string{"public"},
		"id_token_signing_alg_values_supported": []string{"ES256"},
	})
}

// AccountKeys serves the public keys that verify tokens.
func (s *Server) AccountKeys(w http.ResponseWriter, _ *http.Request) {
	issuer, err := s.issuer()
	if err != nil {
		s.Log.Error("failed to load token signing keys", "err", err)
		http.Error(w, "the signing keys are unavailable on this node", http.StatusServiceUnavailable)
		return
	}
	s.writeJSON(w, "application/jwk-set+json", issuer.Keys())
}

func (s *Server) writeJSON(w http.ResponseWriter, contentType string, body any) {
	w.Header().Set("Content-Type", contentType)
	_ = json.NewEncoder(w).Encode(body) // the client may have disconnected
}
