package podspec

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

// maxAppArmorName is Kubernetes' limit for the name of a profile, in bytes.
const maxAppArmorName = 4095

func (p *specValidator) appArmor(s *corev1.AppArmorProfile, path string) {
	if s == nil {
		return
	}

	at := path + ".localhostProfile"
	switch s.Type {
	case corev1.AppArmorProfileTypeLocalhost:
		p.appArmorName(s.LocalhostProfile, at)
		return
	case corev1.AppArmorProfileTypeRuntimeDefault, corev1.AppArmorProfileTypeUnconfined:
	case "": // earlier releases stored an empty profile
	default:
		p.Add(path+".type", "%q: must be RuntimeDefault, Localhost or Unconfined", schema.Clip(string(s.Type)))
	}

	if s.LocalhostProfile != nil {
		p.Add(at, "requires the type Localhost")
	}
}

func (p *specValidator) appArmorName(name *string, path string) {
	switch {
	case name == nil || *name == "":
		p.Hint(path, "name a profile that is loaded on the nodes", "is required")
	case strings.TrimSpace(*name) != *name:
		p.Add(path, "%q: must not start or end with white space", schema.Clip(*name))
	case len(*name) > maxAppArmorName || strings.ContainsAny(*name, "\x00\n"):
		p.Add(path, "%q: must be a single line of at most %d bytes", schema.Clip(*name), maxAppArmorName)
	}
}
