package dashboard

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
)

// An address is a way to reach an application from outside the cluster.
type address struct {
	Text string
	URL  string // empty if a browser cannot open the address
}

// A route holds the addresses of one Service.
type route struct {
	selector  labels.Selector
	addresses []address
}

// routeTable holds the routes of each namespace.
type routeTable map[string][]route

// to returns the addresses that lead to Pods with the given labels, URLs first.
func (t routeTable) to(namespace string, podLabels map[string]string) []address {
	var urls, others []address
	for _, r := range t[namespace] {
		if !r.selector.Matches(labels.Set(podLabels)) {
			continue
		}
		for _, a := range r.addresses {
			switch {
			case slices.Contains(urls, a), slices.Contains(others, a):
			case a.URL != "":
				urls = append(urls, a)
			default:
				others = append(others, a)
			}
		}
	}
	return append(urls, others...)
}

// routes returns the routes through the Services and Ingresses that the caller may list.
func (s *server) routes(ctx context.Context, namespace string) (routeTable, error) {
	ingresses, err := decodeAll[*networkingv1.Ingress](s.rows(ctx, object.KindIngress, namespace))
	if err != nil {
		return nil, err
	}
	byService := map[string][]address{}
	for _, ing := range ingresses {
		for _, rule := range ing.Spec.Rules {
			if rule.HTTP == nil {
				continue
			}
			for _, path := range rule.HTTP.Paths {
				if service := path.Backend.Service; service != nil {
					key := ing.Namespace + "/" + service.Name
					byService[key] = append(byService[key], ingressAddress(ing, rule.Host, path.Path))
				}
			}
		}
	}
	services, err := decodeAll[*corev1.Service](s.rows(ctx, object.KindService, namespace))
	table := routeTable{}
	for _, svc := range services {
		addresses := slices.Concat(byService[svc.Namespace+"/"+svc.Name], serviceAddresses(svc))
		if len(svc.Spec.Selector) > 0 && len(addresses) > 0 {
			table[svc.Namespace] = append(table[svc.Namespace], route{labels.SelectorFromValidatedSet(svc.Spec.Selector), addresses})
		}
	}
	return table, err
}

func ingressAddress(ing *networkingv1.Ingress, host, path string) address {
	if host == "" {
		host = "*"
	}
	out := address{Text: host + strings.TrimSuffix(path, "/")}
	switch {
	case strings.ContainsAny(out.Text, `*^$()[]|\`), path != "" && path[0] != '/': // a wildcard or a regular expression
	case ingress.RequestedIssuer(ing) != "", ingress.TLSEntry(ing, host) != nil:
		out.URL = "https://" + out.Text
	default:
		out.URL = "http://" + out.Text
	}
	return out
}

// serviceAddresses returns the external ports of a Service. Their protocol may not be HTTP.
func serviceAddresses(svc *corev1.Service) (out []address) {
	for _, port := range svc.Spec.Ports {
		if lb := svc.Status.LoadBalancer.Ingress; len(lb) > 0 && lb[0].IP != "" {
			out = append(out, address{Text: net.JoinHostPort(lb[0].IP, strconv.Itoa(int(port.Port)))})
		} else if port.NodePort != 0 {
			out = append(out, address{Text: "node port " + strconv.Itoa(int(port.NodePort))})
		}
	}
	return out
}
