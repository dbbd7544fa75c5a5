package proxylabel

import (
	"net/url"
	"strings"
	"testing"
)

func parseLines(text string) Sites {
	labels := map[string]string{}
	for line := range strings.SplitSeq(text, "\n") {
		key, value, _ := strings.Cut(line, "=")
		labels[key] = value
	}
	return Parse(labels)
}

const (
	rule   = "traefik.http.routers.web.rule="
	port80 = "\ntraefik.http.services.web.loadBalancer.server.port=80"
	port81 = "\ntraefik.http.services.api.loadbalancer.server.port=81"
)

var examples = []struct {
	labels  string
	host    string // of port 80
	hasPort bool
}{
	{rule + "Host(`Shop.test`) || Host(`b.test`)", "shop.test", false},
	{rule + "PathPrefix(`/a`) && Host(`shop.test`)" + port80, "shop.test", true},
	{rule + "Host(`shop.test`)" + port81, "", false},
	{rule + "Host(`shop.test`)\ntraefik.http.routers.web.service=api@docker" + port80 + port81, "", true},
	{rule + "HostRegexp(`a.test`) && !Host(`b.test`)", "", false},
	{rule + "Host(`shop.test`)\ntraefik.enable=false" + port80, "", false},
	{"caddy=shop.test, b.test\ncaddy.reverse_proxy={{upstreams 80}}", "shop.test", true},
	{"caddy_1=https://shop.test:8443\ncaddy_1.handle.0_reverse_proxy={{upstreams https 80}}", "shop.test", true},
	{"caddy=*.shop.test\ncaddy.reverse_proxy={{upstreams 65616}}", "", false},
}

func TestParse(t *testing.T) {
	for _, tt := range examples {
		sites := parseLines(tt.labels)
		if sites.HostOf(80) != tt.host || sites.HasPort(80) != tt.hasPort {
			t.Errorf("%+v: got %v", tt, sites)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, tt := range examples {
		f.Add(tt.labels)
	}
	f.Fuzz(func(t *testing.T, labels string) {
		for _, site := range parseLines(labels) {
			u, err := url.Parse("http://" + site.Host)
			if err != nil || u.Hostname() != site.Host || site.Port < 0 || site.Port > 65535 {
				t.Errorf("invalid site %+v", site)
			}
		}
	})
}
