package apiaccess_test

import (
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

func TestTokenSecretsAreTiedToTheirAccounts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := leadertest.New(t, "n1")
		w.Configure(func(c *leader.Config) {
			c.CA = []byte("ca")
		})
		w.Join("n1")
		w.StartLeader()
		defer w.Close()
		putAccount := func(name string, uid types.UID) {
			account := &corev1.ServiceAccount{ObjectMeta: meta(name)}
			account.UID = uid
			w.Put(account)
		}
		putSecret := func(account string) {
			secret := &corev1.Secret{ObjectMeta: meta(account), Type: corev1.SecretTypeServiceAccountToken}
			secret.Annotations = map[string]string{corev1.ServiceAccountNameKey: account}
			w.Put(secret)
		}
		want := func(when, name, first, later string) {
			t.Helper()
			w.Settle()
			row, _ := w.Store.Get(state.Key{Kind: object.KindSecret, Namespace: "default", Name: name})
			if got := leadertest.Decode[corev1.Secret](w, row).Annotations; got[core.AnnotationFirstAccount] != first || got[core.AnnotationLaterAccount] != later {
				t.Errorf("%s: annotations = %v, want the accounts %q and %q", when, got, first, later)
			}
		}

		putAccount("old", "1")
		putSecret("old")
		want("with an account", "old", "1", "")

		putSecret("early")
		want("without an account", "early", "", "")
		putAccount("early", "2")
		want("with an account that follows its Secret", "early", "2", "")

		for _, uid := range []types.UID{"3", "4"} {
			w.Delete(state.Key{Kind: object.KindServiceAccount, Namespace: "default", Name: "old"})
			putAccount("old", uid)
			want("with a recreated account", "old", "1", string(uid))
		}
	})
}
