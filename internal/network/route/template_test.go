package route

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
)

var request = Variables{Scheme: "https", Method: "PUT", Host: "a.test", Authority: "a.test:8443", URI: "/x%20y?a=1&rd=b", Client: "192.0.2.1"}

func TestParseURL(t *testing.T) {
	t.Parallel()
	const uri = "%2Fx%2520y%3Fa%3D1%26rd%3Db"
	for text, want := range map[string]string{
		"https://$host/oauth2/start?rd=$escaped_request_uri":       "https://a.test/oauth2/start?rd=" + uri,
		"$scheme://${http_host}/s?rd=$scheme://$host$request_uri":  "https://a.test:8443/s?rd=https://a.test" + uri,
		"HTTP://Auth.Test.:080?rm=$request_method&ip=$remote_addr": "http://auth.test:80/?rm=PUT&ip=192.0.2.1",
		"/oauth2/start": "https://a.test:8443/oauth2/start",
	} {
		if u, err := ParseURL(text); err != nil {
			t.Errorf("ParseURL(%q): %v", text, err)
		} else if got := u.Expand(&request); got != want {
			t.Errorf("%q expands to %q, want %q", text, got, want)
		}
	}
	for _, text := range []string{
		"", "auth.test/x", "//auth.test/x", "ftp://auth.test", "https:///x", "https://auth.$host/", "https://auth.test$request_uri",
		"https://auth.test/$request_uri", "/$request_uri", "https://$remote_addr/", "https://auth.test:$host/", "https://auth.test:0/",
		"https://u:p@auth.test/", "https://[::1]/", "https://auth.test/#x", `https://auth.test\@b.test/`, "https://auth.test/%zz",
		"https://auth.test/?a=$http_cookie", "https://auth.test/?a=${host", "https://auth.test/?a=$", "https://auth.test/a b", "https://auth.test/\n",
	} {
		if u, err := ParseURL(text); err == nil {
			t.Errorf("ParseURL(%q) = %+v, want an error", text, u)
		}
	}
}

func FuzzParseURL(f *testing.F) {
	f.Add("https://$host/oauth2/start?rd=$scheme://${http_host}$escaped_request_uri", "/a?b=c&d#e")
	f.Add("http://auth.ns.svc:80/a%20b?x=$request_uri", "//evil.test/\r\n")
	f.Add("/start", "@evil.test")
	f.Fuzz(func(t *testing.T, text, input string) {
		u, err := ParseURL(text)
		if err != nil {
			return
		}
		v := request
		v.URI = input
		v.Method = input
		expanded, plain := u.Expand(&v), u.Expand(&request)
		got, err := url.Parse(expanded)
		if err != nil {
			t.Fatalf("%q expands to %q: %v", text, expanded, err)
		}
		if host := got.Hostname(); host != u.Host && (u.Host != "" || host != v.Host) || got.User != nil || got.Fragment != "" {
			t.Errorf("%q expands to %q, want the host %q", text, expanded, u.Host)
		}
		base, _, _ := strings.Cut(expanded, "?")
		if want, _, _ := strings.Cut(plain, "?"); base != want || strings.Count(expanded, "&") != strings.Count(plain, "&") {
			t.Errorf("the request changed the path or the parameters of %q: %q", text, expanded)
		}
	})
}

func TestEarlierReleasesRefuseForwardAuth(t *testing.T) {
	t.Parallel()
	for _, auth := range []*ForwardAuth{nil, {URL: "/auth"}} {
		data, err := json.Marshal([]Rule{{Options: Options{ForwardAuth: auth}}})
		if err != nil {
			t.Fatal(err)
		}
		var earlier []struct {
			Problem string `json:"problem"`
		}
		if err := json.Unmarshal(data, &earlier); err != nil || (earlier[0].Problem != "") != (auth != nil) {
			t.Errorf("an earlier release reads %s as %+v, %v; want a problem only with ForwardAuth", data, earlier, err)
		}
		var current []Rule
		if err := json.Unmarshal(data, &current); err != nil || current[0].Problem != "" || (current[0].Options.ForwardAuth != nil) != (auth != nil) {
			t.Errorf("%s decodes as %+v, %v; want the original rule", data, current, err)
		}
	}
	// An old router returns its configuration to the next agent without the options that it ignored.
	var stripped Rule
	if err := json.Unmarshal([]byte(`{"problem":"`+needsForwardAuth+`"}`), &stripped); err != nil || stripped.Problem == "" {
		t.Errorf("a rule that lost its ForwardAuth decodes as %+v, %v; want a problem", stripped, err)
	}
}
