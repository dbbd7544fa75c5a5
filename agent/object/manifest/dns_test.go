package manifest

import (
	"strings"
	"testing"
)

func TestPodDNSValidation(t *testing.T) {
	tests := map[string]string{ // spec fields -> expected error
		"dnsPolicy: Default": "",
		"dnsPolicy: None, dnsConfig: {nameservers: [192.0.2.1, '2001:db8::1'], searches: [., a_b.example., lan], options: [{name: ndots, value: '2'}, {name: edns0}]}": "",
		"dnsPolicy: None": "spec.dnsConfig.nameservers: is required",
		"dnsPolicy: None, dnsConfig: {searches: [a]}":                    "spec.dnsConfig.nameservers: is required",
		"dnsPolicy: Sometimes":                                           "spec.dnsPolicy",
		"dnsConfig: {nameservers: [ns.example]}":                         `spec.dnsConfig.nameservers[0]: "ns.example" is not an IP address`,
		"dnsConfig: {nameservers: ['fe80::1%eth0']}":                     "is not an IP address",
		"dnsConfig: {nameservers: [1.1.1.1, 1.1.1.2, 1.1.1.3, 1.1.1.4]}": "at most 3 entries",
		`dnsConfig: {searches: ["a\nnameserver 192.0.2.66"]}`:            "is not a valid domain",
		"dnsConfig: {searches: [a..b]}":                                  "is not a valid domain",
		"dnsConfig: {options: [{value: a}]}":                             "spec.dnsConfig.options[0].name",
		`dnsConfig: {options: [{name: ndots, value: "1\noptions x"}]}`:   "spec.dnsConfig.options[0].value",
		"subdomain: a.b": "spec.subdomain",
		"subdomain: a, setHostnameAsFQDN: true, dnsPolicy: ClusterFirstWithHostNet": "",
	}
	for text, want := range tests {
		_, err := Parse("p.yaml", []byte("{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i}], "+text+"}}"), "")
		if got := errText(err); want == "" && err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
