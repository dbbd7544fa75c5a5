package spec

import (
	"slices"
	"strconv"
)

// AnnotationTLS on an Ingress selects the issuer of its automatic certificates.
const AnnotationTLS = "skein.dev/tls"

// The fields of an Ingress, in conventional manifest order. All fields of the spec are included, so
// that a stored Ingress can be modified and written back.
type (
	Ingress struct {
		APIVersion string      `json:"apiVersion"`
		Kind       string      `json:"kind"`
		Metadata   IngressMeta `json:"metadata"`
		Spec       IngressSpec `json:"spec"`
	}
	IngressMeta struct {
		Name        string            `json:"name"`
		Namespace   string            `json:"namespace,omitempty"`
		Labels      map[string]string `json:"labels,omitempty"`
		Annotations map[string]string `json:"annotations,omitempty"`
	}
	IngressSpec struct {
		IngressClassName string          `json:"ingressClassName,omitempty"`
		DefaultBackend   *IngressBackend `json:"defaultBackend,omitempty"`
		TLS              []IngressTLS    `json:"tls,omitempty"`
		Rules            []IngressRule   `json:"rules,omitempty"`
	}
	IngressTLS struct {
		Hosts      []string `json:"hosts,omitempty"`
		SecretName string   `json:"secretName,omitempty"`
	}
	IngressRule struct {
		Host string `json:"host,omitempty"`
		HTTP struct {
			Paths []IngressPath `json:"paths"`
		} `json:"http,omitzero"`
	}
	IngressPath struct {
		Path     string         `json:"path,omitempty"`
		PathType string         `json:"pathType"`
		Backend  IngressBackend `json:"backend"`
	}
	IngressBackend struct {
		Service struct {
			Name string `json:"name"`
			Port struct {
				Name   string `json:"name,omitempty"`
				Number int    `json:"number,omitempty"`
			} `json:"port"`
		} `json:"service"`
	}
)

// NewIngress returns an Ingress without rules.
func NewIngress(name, namespace string) *Ingress {
	return &Ingress{APIVersion: "networking.k8s.io/v1", Kind: "Ingress", Metadata: IngressMeta{Name: name, Namespace: namespace}}
}

// Backend returns the backend for a Service's port, which is a number or a name.
func Backend(service, port string) (b IngressBackend) {
	b.Service.Name = service
	if number, err := strconv.Atoi(port); err == nil {
		b.Service.Port.Number = number
	} else {
		b.Service.Port.Name = port
	}
	return b
}

// SetPath adds a path to a host, or replaces the one with the same path and type.
func (s *IngressSpec) SetPath(host string, path IngressPath) {
	var last *IngressRule
	for i := range s.Rules {
		if s.Rules[i].Host != host {
			continue
		}
		last = &s.Rules[i]
		for j, other := range last.HTTP.Paths {
			if other.Path == path.Path && other.PathType == path.PathType {
				last.HTTP.Paths[j] = path
				return
			}
		}
	}
	if last == nil {
		s.Rules = append(s.Rules, IngressRule{Host: host})
		last = &s.Rules[len(s.Rules)-1]
	}
	last.HTTP.Paths = append(last.HTTP.Paths, path)
}

// AddTLS adds a host to the tls entry for a Secret, creating the entry if necessary. If host is
// empty, it only creates the entry.
func (s *IngressSpec) AddTLS(host, secret string) {
	i := slices.IndexFunc(s.TLS, func(entry IngressTLS) bool { return entry.SecretName == secret })
	if i < 0 {
		i = len(s.TLS)
		s.TLS = append(s.TLS, IngressTLS{SecretName: secret})
	}
	if host != "" && !slices.Contains(s.TLS[i].Hosts, host) {
		s.TLS[i].Hosts = append(s.TLS[i].Hosts, host)
	}
}
