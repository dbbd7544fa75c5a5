package podspec

import (
	"net/netip"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Kubernetes' limits on the contents of resolv.conf.
const (
	maxServers     = 3
	maxSearches    = 32
	maxSearchBytes = 2048
	maxOptions     = 32
)

var (
	searchDomain = regexp.MustCompile(`^(\.|([a-zA-Z0-9_]([-a-zA-Z0-9_]{0,61}[a-zA-Z0-9_])?\.?)+)$`)
	optionWord   = regexp.MustCompile(`^[a-zA-Z0-9_.-]{1,64}$`)
)

// dns validates a Pod's DNS configuration. The values are written to a line-based file, so they
// must not contain whitespace.
func (p *specValidator) dns(s *corev1.PodSpec, path string) {
	c := s.DNSConfig
	if s.DNSPolicy == corev1.DNSNone && (c == nil || len(c.Nameservers) == 0) {
		p.Hint(path+".dnsConfig.nameservers", "add a name server; dnsPolicy: None does not provide one", "is required")
	}
	if c == nil {
		return
	}
	path += ".dnsConfig"
	if len(c.Nameservers) > maxServers {
		p.Add(path+".nameservers", "must have at most %d entries", maxServers)
	}
	for i, n := range c.Nameservers {
		if a, err := netip.ParseAddr(n); err != nil || a.Zone() != "" {
			p.Add(schema.Indexed(path+".nameservers", i), "%q is not an IP address", schema.Clip(n))
		}
	}
	if len(c.Searches) > maxSearches {
		p.Add(path+".searches", "must have at most %d entries", maxSearches)
	}
	if len(strings.Join(c.Searches, " ")) > maxSearchBytes {
		p.Add(path+".searches", "total length exceeds %d bytes", maxSearchBytes)
	}
	for i, d := range c.Searches {
		if len(d) > 254 || !searchDomain.MatchString(d) {
			p.Add(schema.Indexed(path+".searches", i), "%q is not a valid domain", schema.Clip(d))
		}
	}
	if len(c.Options) > maxOptions {
		p.Add(path+".options", "must have at most %d entries", maxOptions)
	}
	for i, o := range c.Options {
		at := schema.Indexed(path+".options", i)
		if !optionWord.MatchString(o.Name) {
			p.Add(at+".name", "%q is not a valid resolv.conf option", schema.Clip(o.Name))
		}
		if o.Value != nil && *o.Value != "" && !optionWord.MatchString(*o.Value) {
			p.Add(at+".value", "%q is not a valid option value", schema.Clip(*o.Value))
		}
	}
}
