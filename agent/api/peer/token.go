package peer

import (
	"encoding/json"
	"net/http"
	"time"

	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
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
	for _, want := range podspec.Tokens(pod) {
		out = append(out, podToken{key: object.TokenKey(pod, want), want: want, account: identity.Account{
			Namespace: pod.Namespace, Account: identity.AccountRef{Name: core.AccountOf(&pod.Spec)},
			Pod: &identity.AccountRef{Name: pod.Name, UID: string(pod.UID)},
		}})
	}
	return out
}

// sentToken describes the last token that was sent for a request.
type sentToken struct {
	due        time.Time // when it must be renewed
	accountUID string    // a recreated ServiceAccount needs a new token
}

func signPodToken(issuer *identity.AccountIssuer, account identity.Account, want podspec.Token, now time.Time) (string, error) {
	lifetime := time.Duration(want.Seconds) * time.Second
	var audiences []string
	if want.Audience != "" {
		audiences = []string{want.Audience}
	}
	if want == podspec.DefaultToken() {
		account.WarnAfter = jwt.NewNumericDate(now.Add(lifetime))
	}
	return issuer.Sign(account, audiences, now, lifetime)
}

// tokens sends the tokens that the node's Pods request, and rotates each after four fifths of its
// lifetime. It returns the time of the next rotation, or zero if there is none.
func (t *podConfigStream) tokens() (next time.Time, changed bool, err error) {
	now := t.server.Cfg.Now()
	emit := func(msg *skeinv1.SourcesResponse) {
		if err == nil {
			changed = true
			err = t.send(msg)
		}
	}
	if t.renew == nil {
		t.renew = map[state.Key]sentToken{}
		emit(&skeinv1.SourcesResponse{Put: &skeinv1.Source{Key: sourceKey(object.TokenIssuer), Data: map[string][]byte{corev1.ServiceAccountRootCAKey: t.server.Accounts.CA()}}})
	}
	requested := map[state.Key]bool{}
	var issuer *identity.AccountIssuer
	for _, pod := range t.sources {
		for _, token := range pod.tokens {
			requested[token.key] = true
			account := token.account
			account.Account.UID = t.server.Accounts.AccountUID(account.Namespace, account.Account.Name)
			last, sent := t.renew[token.key]
			due := last.due
			if !sent || !now.Before(due) || account.Account.UID != "" && account.Account.UID != last.accountUID {
				if issuer == nil {
					var signErr error
					if issuer, signErr = t.server.Accounts.Issuer(); signErr != nil { // keep the stream open for other Pods
						t.server.Log.Error("failed to sign ServiceAccount tokens", "err", signErr)
						return now.Add(time.Minute), changed, err
					}
				}
				lifetime := time.Duration(token.want.Seconds) * time.Second
				uid := account.Account.UID
				if uid == "" && account.Account.Name != core.DefaultAccount {
					// A token without a UID would be valid for every future account of this name.
					account.Account.UID = uuid.Nil.String()
				}
				account.Node = t.server.Accounts.NodeRef(t.node)
				text, signErr := signPodToken(issuer, account, token.want, now)
				if signErr != nil {
					return next, changed, signErr
				}
				due = now.Add(min(lifetime*4/5, maxTokenAge))
				t.renew[token.key] = sentToken{due, uid}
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
	issuer, err := s.Accounts.Issuer()
	if err != nil {
		s.Log.Error("failed to load token signing keys", "err", err)
		backend.RespondUnavailable(w, "the signing keys are unavailable on this node")
		return
	}
	s.writeJSON(w, "application/jwk-set+json", issuer.Keys())
}

func (s *Server) writeJSON(w http.ResponseWriter, contentType string, body any) {
	w.Header().Set("Content-Type", contentType)
	_ = json.NewEncoder(w).Encode(body) // the client may have disconnected
}
