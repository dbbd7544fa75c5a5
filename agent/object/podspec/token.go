package podspec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// FormatToken is the first stored format whose nodes provide ServiceAccount tokens to Pods.
const FormatToken = kind.FormatReleased + 7

// The default, minimum and maximum lifetime of a token in seconds, as in Kubernetes.
const (
	defaultTokenSeconds = 3600
	minTokenSeconds     = 600
	maxTokenSeconds     = 1 << 32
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

// Tokens returns the distinct tokens that a Pod spec requests.
func Tokens(s *corev1.PodSpec) (out []Token) {
	add := func(t Token) {
		if !slices.Contains(out, t) {
			out = append(out, t)
		}
	}
	if s.AutomountServiceAccountToken != nil && *s.AutomountServiceAccountToken {
		add(TokenOf(&corev1.ServiceAccountTokenProjection{}))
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
		p.Between(at+".expirationSeconds", *t.ExpirationSeconds, minTokenSeconds, maxTokenSeconds)
	}
}
