package observe

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// KeyOf returns the key of an object of the project in a namespace.
func KeyOf(namespace string, ref release.Ref) state.Key {
	if k, ok := object.KindNamed(ref.Kind); ok && !k.Namespaced {
		namespace = ""
	}
	return state.Key{Kind: ref.Kind, Namespace: namespace, Name: ref.Name}
}

// RefOf is the inverse of KeyOf.
func RefOf(key state.Key) release.Ref { return release.Ref{Kind: key.Kind, Name: key.Name} }

// ClaimKey returns the key of a claim.
func ClaimKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}

// DeploymentKey returns the key of a Deployment.
func DeploymentKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindDeployment, Namespace: namespace, Name: name}
}
