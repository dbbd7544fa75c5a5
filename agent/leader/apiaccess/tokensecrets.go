package apiaccess

import (
	"bytes"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// mayBeTokenSecret reports whether the row of a Secret is worth decoding. row may be nil.
func mayBeTokenSecret(row *state.Row) bool {
	return row != nil && bytes.Contains(row.Body, []byte(corev1.SecretTypeServiceAccountToken))
}

// bindTokenSecrets ties the token Secrets of a namespace to the UIDs of their ServiceAccounts. See
// [core.AnnotationFirstAccount].
func (c *Controller) bindTokenSecrets(ctx context.Context, key state.Key) (time.Duration, error) {
	for _, row := range c.Store.List(object.KindSecret, key.Name, "") {
		if !mayBeTokenSecret(row) {
			continue
		}
		secret, err := object.Decode[corev1.Secret](row) // the values stay encrypted
		if err != nil {
			return 0, err
		}
		account, ok := c.Store.Get(state.Key{Kind: object.KindServiceAccount, Namespace: key.Name, Name: secret.Annotations[corev1.ServiceAccountNameKey]})
		if !ok || secret.Type != corev1.SecretTypeServiceAccountToken || !bind(secret, account.UID) {
			continue
		}
		op, err := object.Put(secret, row.Version)
		if err != nil {
			return 0, err
		}
		if _, err := c.Commit(ctx, []*logv1.Op{op}); err != nil {
			return 0, err
		}
	}
	return 0, nil
}

// bind records the UID of a Secret's account, and reports whether that changed the Secret.
func bind(secret *corev1.Secret, uid string) bool {
	first, later := secret.Annotations[core.AnnotationFirstAccount], secret.Annotations[core.AnnotationLaterAccount]
	switch {
	case first == "":
		metav1.SetMetaDataAnnotation(&secret.ObjectMeta, core.AnnotationFirstAccount, uid)
	case uid == later || uid == first && later == "":
		return false
	default:
		metav1.SetMetaDataAnnotation(&secret.ObjectMeta, core.AnnotationLaterAccount, uid)
	}
	return true
}
