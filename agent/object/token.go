package object

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

// SourceToken is the pseudo-kind of the ServiceAccount tokens that voters send to nodes along with
// ConfigMaps and Secrets. These tokens are never stored.
const SourceToken = "ServiceAccountToken"

// TokenIssuer is the key under which voters send the token issuer to nodes. The issuer is the
// cluster's CA certificate, in the data key [corev1.ServiceAccountRootCAKey]. Voters that run a
// build without token signing do not send it.
var TokenIssuer = state.Key{Kind: SourceToken, Name: "issuer"}

// TokenKey returns the key under which a Pod's token is sent to its node.
func TokenKey(pod *corev1.Pod, t podspec.Token) state.Key {
	return state.Key{Kind: SourceToken, Namespace: pod.Namespace, Name: fmt.Sprintf("%s/%d/%s", pod.UID, t.Seconds, t.Audience)}
}
