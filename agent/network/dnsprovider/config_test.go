package dnsprovider

import (
	"strings"
	"testing"
)

func TestValidate(t *testing.T) {
	t.Parallel()
	const token = "c2VjcmV0"
	api := func(endpoint, token string) Config {
		return Config{Type: Hetzner, Zone: "example.com", Endpoint: endpoint, Token: token}
	}
	server := func(endpoint, key, algorithm, token string) Config {
		return Config{Type: RFC2136, Zone: "example.com", Endpoint: endpoint, KeyName: key, KeyAlgorithm: algorithm, Token: token}
	}
	for _, tt := range []struct {
		cfg  Config
		want string
	}{
		{api("", token+"\n"), ""},
		{api("http://10.0.0.1:8080/v1", token), ""},
		{server("2001:db8::1", "Key.", "hmac-sha512", token), ""},
		{server("ns.example.com:5353", "key", "", token), ""},
		{Config{Type: "route53"}, "unknown provider"},
		{Config{Type: Cloudflare, Zone: "bücher.example"}, "invalid zone"},
		{Config{Type: Cloudflare, Zone: "example.com", KeyName: "key"}, "only to rfc2136"},
		{api("", " "), "empty"},
		{api("", "Bearer "+token), "one word"},
		{api("", strings.Repeat(token, 200)), "longer"},
		{api("http://api.example.com", token), "must use https"},
		{api("https://user:"+token+"@api.example.com", token), "without a user"},
		{server("", "key", "", token), "requires the address"},
		{server("udp://ns.example.com", "key", "", token), "invalid name server"},
		{server("ns.example.com", "", "", token), "TSIG key"},
		{server("ns.example.com", "key", "hmac-md5", token), "unknown key algorithm"},
		{server("ns.example.com", "key", "", token+"!"), "base64"},
	} {
		err := tt.cfg.Validate()
		if (err == nil) != (tt.want == "") || err != nil && (!strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), token)) {
			t.Errorf("Validate(%+v) = %v, want %q", tt.cfg, err, tt.want)
		}
	}
}
