package accounts

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// FillSecret adds the token, namespace and CA certificate to a Secret of type service-account-token
// that has no token. The token is valid for as long as the Secret and its ServiceAccount exist. It
// is computed on each read and never stored, so it does not appear in backups and does not roll the
// Pods that mount the Secret.
func (t *Tokens) FillSecret(secret *corev1.Secret) error {
	if secret.Type != corev1.SecretTypeServiceAccountToken || len(secret.Data[corev1.ServiceAccountTokenKey]) > 0 {
		return nil
	}
	data, err := t.secretData(secret)
	if err != nil {
		return err
	}
	if secret.Data == nil {
		secret.Data = map[string][]byte{}
	}
	maps.Copy(secret.Data, data)
	return nil
}

func (t *Tokens) secretData(secret *corev1.Secret) (map[string][]byte, error) {
	issuer, err := t.Issuer()
	if err != nil {
		return nil, err
	}
	text, err := issuer.Sign(identity.Account{
		Namespace: secret.Namespace,
		Account:   identity.AccountRef{Name: secret.Annotations[corev1.ServiceAccountNameKey], UID: secret.Annotations[core.AnnotationLaterAccount]},
		Secret:    &identity.AccountRef{Name: secret.Name, UID: string(secret.UID)},
	}, nil, secret.CreationTimestamp.Time, 0)
	if err != nil {
		return nil, err
	}
	return map[string][]byte{
		corev1.ServiceAccountTokenKey:     []byte(text),
		corev1.ServiceAccountNamespaceKey: []byte(secret.Namespace),
		corev1.ServiceAccountRootCAKey:    t.CA(),
	}, nil
}

// WithSecretTokens changes the Secret resource in list so that it shows the values of FillSecret.
// It returns list.
func (t *Tokens) WithSecretTokens(list []resource.Resource) []resource.Resource {
	for _, r := range list {
		if r.Stored == nil || r.Group != "" || r.Resource != "secrets" {
			continue
		}
		source := &r.Stored.Sources[0]
		out := source.Out
		in := source.In
		source.Out = func(row *state.Row) (runtime.Object, error) {
			view, err := out(row)
			secret, ok := view.(*corev1.Secret)
			if !ok || err != nil || secret.Type != corev1.SecretTypeServiceAccountToken {
				return view, err
			}
			stored, err := object.Decode[corev1.Secret](row) // the view lacks the account's UID
			if err == nil {
				err = t.FillSecret(stored)
				secret.Data = stored.Data
			}
			return secret, err
		}
		source.In = func(view runtime.Object, old object.Object) (object.Object, error) {
			view, err := t.withoutFilled(view, old)
			if err != nil {
				return nil, err
			}
			return in(view, old)
		}
	}
	return list
}

// isTokenOf reports whether FillSecret has issued a token for a Secret, possibly for an account that
// has since been deleted.
func (t *Tokens) isTokenOf(secret *corev1.Secret, token []byte) bool {
	issuer, err := t.Issuer()
	if err != nil {
		return false
	}
	claims, err := issuer.Verify(string(token), t.server.Cfg.Now())
	return err == nil && claims.Expiry == nil && claims.Account.Secret != nil && claims.Account.Secret.UID == string(secret.UID)
}

// checkFirstAccount rejects the first token of a Secret if the account that it was issued for has
// been replaced. See [core.AnnotationFirstAccount].
func (t *Tokens) checkFirstAccount(a identity.Account) error {
	if a.Secret == nil || a.Account.UID != "" {
		return nil
	}
	if row, ok := t.get(object.KindSecret, a.Namespace, a.Secret.Name); ok {
		var meta metav1.PartialObjectMetadata
		if err := json.Unmarshal(row.Body, &meta); err != nil {
			return err
		}
		if first := meta.Annotations[core.AnnotationFirstAccount]; first == "" || first == t.AccountUID(a.Namespace, a.Account.Name) {
			return nil
		}
	}
	return fmt.Errorf("the token's %s %q %w", object.KindServiceAccount, a.Account.Name, ErrUnbound)
}

// withoutFilled returns the view of a Secret without the values that FillSecret added to old.
func (t *Tokens) withoutFilled(view runtime.Object, old object.Object) (runtime.Object, error) {
	secret, isSecret := view.(*corev1.Secret)
	stored, exists := old.(*corev1.Secret)
	if !isSecret || !exists || stored.Type != corev1.SecretTypeServiceAccountToken || len(stored.Data[corev1.ServiceAccountTokenKey]) > 0 {
		return view, nil
	}
	filled, err := t.secretData(stored)
	if err != nil {
		return nil, err
	}
	secret = secret.DeepCopy()
	for key, value := range filled {
		if !bytes.Equal(secret.Data[key], value) && (key != corev1.ServiceAccountTokenKey || !t.isTokenOf(stored, secret.Data[key])) {
			continue
		}
		delete(secret.Data, key)
		if own, ok := stored.Data[key]; ok {
			secret.Data[key] = own
		}
	}
	if len(secret.Data) == 0 {
		secret.Data = nil
	}
	return secret, nil
}
