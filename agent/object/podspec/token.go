package podspec

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// AnnotationTokenMounted records that a Pod gets its ServiceAccount's token although it does not
// set automountServiceAccountToken. The cluster sets it when it creates the Pod.
const AnnotationTokenMounted = "skein.dev/token-mounted"

// SetTokenMounted sets AnnotationTokenMounted. It does not modify the Pod's previous annotations,
// which may be shared with a template.
func SetTokenMounted(pod *corev1.Pod) {
	pod.Annotations = maps.Clone(pod.Annotations)
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, AnnotationTokenMounted, "true")
}

// MountsToken reports whether a Pod's containers get the token, CA certificate and namespace files
// at the standard path.
func MountsToken(pod *corev1.Pod) bool {
	if automount := pod.Spec.AutomountServiceAccountToken; automount != nil {
		return *automount
	}
	return pod.Annotations[AnnotationTokenMounted] == "true"
}

// DefaultToken returns the request for the token at the standard path.
func DefaultToken() Token { return Token{Seconds: defaultTokenSeconds} }

// The default, minimum and maximum lifetime of a token in seconds, as in Kubernetes.
const (
	defaultTokenSeconds = 3600
	MinTokenSeconds     = 600
	MaxTokenSeconds     = 1 << 32
)

// A Token is a Pod's request for a ServiceAccount token.
type Token struct {
	Audience string // empty means the Kubernetes API
	Seconds  int64  // lifetime
}

// TokenOf returns the token that a projected volume source requests.
func TokenOf(source *corev1.ServiceAccountTokenProjection) Token {
	t := Token{Audience: source.Audience, Seconds: defaultTokenSeconds}
	if source.ExpirationSeconds != nil {
		t.Seconds = *source.ExpirationSeconds
	}
	return t
}

// Tokens returns the distinct tokens that a Pod requests.
func Tokens(pod *corev1.Pod) (out []Token) {
	s := &pod.Spec
	add := func(t Token) {
		if !slices.Contains(out, t) {
			out = append(out, t)
		}
	}
	if MountsToken(pod) {
		add(DefaultToken())
	}
	for i := range s.Volumes {
		if p := s.Volumes[i].Projected; p != nil {
			for j := range p.Sources {
				if source := p.Sources[j].ServiceAccountToken; source != nil {
					add(TokenOf(source))
				}
			}
		}
	}
	return out
}

func (p *specValidator) token(t *corev1.ServiceAccountTokenProjection, at string) {
	p.relativePath(t.Path, at+".path")
	if t.ExpirationSeconds != nil {
		p.Between(at+".expirationSeconds", *t.ExpirationSeconds, MinTokenSeconds, MaxTokenSeconds)
	}
}
