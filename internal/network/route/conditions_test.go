package route

import (
	"slices"
	"testing"
)

func TestMatchRequest(t *testing.T) {
	t.Parallel()
	rule := func(name string, typ PathType, path string, m Match) Rule {
		return Rule{Kind: KindHTTPRoute, Ingress: name, Type: typ, Path: path, Match: m}
	}
	version := []ValueMatch{{Name: "version", Value: "2"}}
	rules := []Rule{
		rule("inherited", Exact, "/a/inherited", Match{Tier: 1}),
		rule("last tier", Prefix, "/", Match{Tier: 1, Scheme: "https"}),
		rule("plain", Prefix, "/a", Match{}),
		rule("newer", Prefix, "/a/", Match{}),
		rule("query", Prefix, "/a", Match{Query: []ValueMatch{{Name: "q", Value: "[0-9]+", Regexp: true}}}),
		rule("header", Prefix, "/a", Match{Headers: version}),
		rule("method", Prefix, "/a", Match{Method: "PUT"}),
		rule("longer", Prefix, "/a/b", Match{Method: "DELETE"}),
		rule("pattern", FullRegexp, "/re/[a-z]+", Match{}),
		rule("invalid", Prefix, "/bad", Match{Headers: []ValueMatch{{Name: "version", Value: "(", Regexp: true}}}),
		{Kind: KindGRPCRoute, Ingress: "any service", Type: GRPCMethod, Path: "Get"},
		{Kind: KindGRPCRoute, Ingress: "service", Type: Prefix, Path: "/s"},
		{Ingress: "ingress", Type: Prefix, Path: "/ingress"},
	}
	header := map[string][]string{"Version": {"2"}}
	grpc := map[string][]string{"Content-Type": {"application/grpc+proto"}}
	m := NewMatcher(rules)
	for _, tt := range []struct {
		r    Request
		want string
	}{
		{Request{Path: "/a/inherited"}, "plain"},
		{Request{Path: "/a", RawQuery: "q=12&q=x"}, "query"},
		{Request{Path: "/a", RawQuery: "q=12x"}, "plain"},
		{Request{Path: "/a", RawQuery: "q=1", Header: header}, "header"},
		{Request{Path: "/a/b", Method: "PUT", Header: header}, "method"},
		{Request{Path: "/a/b", Method: "DELETE", Header: header}, "longer"},
		{Request{Path: "/re/x"}, "pattern"},
		{Request{Path: "/re/x/y"}, ""},
		{Request{Path: "/re/X", TLS: true}, "last tier"},
		{Request{Path: "/bad", Header: header}, ""},
		{Request{Path: "/t/Get", Header: grpc}, "any service"},
		{Request{Path: "/s/Get", Header: grpc}, "service"},
		{Request{Path: "/s/Get"}, ""},
		{Request{Path: "/ingress"}, "ingress"},
		{Request{Path: "/ingress", Deep: true}, ""},
	} {
		got := ""
		if i := m.MatchRequest(&tt.r); i >= 0 {
			got = rules[i].Ingress
		}
		if got != tt.want {
			t.Errorf("MatchRequest(%+v) selected %q, want %q", tt.r, got, tt.want)
		}
	}
}

func TestHosts(t *testing.T) {
	t.Parallel()
	for header, want := range map[string][]string{
		"A.b.Test.:8080": {"a.b.test", "*.b.test", "*.test (deep)", AnyHost},
		"[::1]:80":       {"[::1]", AnyHost},
		".test":          {".test", AnyHost},
		"":               {AnyHost},
	} {
		var got []string
		for host, deep := range Hosts(HostName(header)) {
			if deep {
				host += " (deep)"
			}
			got = append(got, host)
		}
		if !slices.Equal(got, want) {
			t.Errorf("Hosts(%q) = %q, want %q", header, got, want)
		}
	}
}
