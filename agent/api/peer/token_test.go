package peer_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// publishedKeys returns the token verification keys that a node serves.
func publishedKeys(w *apitest.World) (keys jose.JSONWebKeySet) {
	w.T.Helper()
	rec := httptest.NewRecorder()
	w.Server.SocketHandler().ServeHTTP(rec, httptest.NewRequest(http.MethodGet, peer.PathAccountKeys, nil))
	if err := json.Unmarshal(rec.Body.Bytes(), &keys); err != nil || len(keys.Keys) != 1 || !keys.Keys[0].IsPublic() {
		w.T.Fatalf("GET of the keys = %d %s, decode error %v; want one public key", rec.Code, rec.Body, err)
	}
	return keys
}

func TestPodTokenRotatesBeforeExpiry(t *testing.T) {
	w := apitest.New(t)
	var elapsed time.Duration
	w.Server.Cfg.Now = func() time.Time { return time.Now().Add(elapsed) }
	pod := podWithSources("web", "n1")
	seconds := int64(1000)
	pod.Spec.ServiceAccountName = "reader"
	pod.Spec.Volumes[1].Projected.Sources = append(pod.Spec.Volumes[1].Projected.Sources, corev1.VolumeProjection{
		ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Audience: "vault", ExpirationSeconds: &seconds, Path: "token"},
	})
	w.Put(pod)
	keys := publishedKeys(w)
	var expires []time.Time
	err := w.Server.SourcesOf(t.Context(), "n1", func(msg *skeinv1.SourcesResponse) error {
		text := msg.GetPut().GetData()[corev1.ServiceAccountTokenKey]
		if msg.GetPut().GetKey().GetKind() != object.SourceToken || text == nil {
			return nil
		}
		token, err := jwt.ParseSigned(string(text), []jose.SignatureAlgorithm{jose.ES256})
		if err != nil {
			return err
		}
		var claims jwt.Claims
		if err := token.Claims(keys, &claims); err != nil {
			return err
		}
		if err := claims.Validate(jwt.Expected{Subject: "system:serviceaccount:default:reader", AnyAudience: jwt.Audience{"vault"}, Time: w.Server.Cfg.Now()}); err != nil {
			return err
		}
		if n := len(expires); n > 0 && !w.Server.Cfg.Now().Before(expires[n-1]) {
			t.Error("the previous token expired before it was rotated")
		}

		expires = append(expires, claims.Expiry.Time())
		if len(expires) == 3 {
			return errEnough
		}
		elapsed += 900 * time.Second
		return nil
	})
	if !errors.Is(err, errEnough) {
		t.Errorf("SourcesOf() failed after %d tokens, want 3 tokens: %v", len(expires), err)
	}
}

func TestServiceAccountSecretGetsToken(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply("apiVersion: v1\nkind: Secret\nmetadata: {name: all, annotations: {kubernetes.io/service-account.name: robot}}\ntype: kubernetes.io/service-account-token\n"); err != nil {
		t.Fatal(err)
	}
	w.Put(podWithSources("web", "n1"))
	text := ""
	err := w.Server.SourcesOf(t.Context(), "n1", func(msg *skeinv1.SourcesResponse) error {
		if msg.GetPut().GetKey().GetName() == "all" {
			text = string(msg.GetPut().GetData()[corev1.ServiceAccountTokenKey])
			return errEnough
		}
		return nil
	})
	token, parseErr := jwt.ParseSigned(text, []jose.SignatureAlgorithm{jose.ES256})
	var claims jwt.Claims
	if !errors.Is(err, errEnough) || parseErr != nil || token.Claims(publishedKeys(w), &claims) != nil || claims.Subject != "system:serviceaccount:default:robot" {
		t.Errorf("got stream error %v, parse error %v and subject %q; want a valid token for the ServiceAccount robot", err, parseErr, claims.Subject)
	}
}
