package outward

import "testing"

func TestLocalAddressesAreRefused(t *testing.T) {
	for address, ok := range map[string]bool{
		"192.0.2.1:443": true, "10.0.0.7:9000": true, "[2001:db8::1]:443": true,
		"127.0.0.1:9000": false, "[::1]:80": false, "[::ffff:127.0.0.1]:80": false, "169.254.1.1:80": false, "[fe80::1]:80": false, "0.0.0.0:80": false,
	} {
		if err := check(address); (err == nil) != ok {
			t.Errorf("check(%s) = %v, want allowed = %t", address, err, ok)
		}
	}
}
