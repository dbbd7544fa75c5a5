package zones

import (
	"fmt"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

// KeyToken is the key of the token in a zone's Secret.
const KeyToken = "token"

// SecretKey returns the key of the Secret with a zone's token.
func SecretKey(z *dnszone.DNSZone) state.Key {
	return state.Key{Kind: object.KindSecret, Namespace: ingress.SystemNamespace, Name: z.Spec.Secret}
}

// Config returns the settings of a zone's provider, with the token from its Secret. The caller sets Dial.
func Config(r Reader, sealer object.Sealer, z *dnszone.DNSZone) (dnsprovider.Config, error) {
	row, ok := r.Get(SecretKey(z))
	if !ok {
		return dnsprovider.Config{}, fmt.Errorf("secret %s/%s is missing", ingress.SystemNamespace, z.Spec.Secret)
	}
	secret, err := object.OpenSecret(row, sealer)
	if err != nil {
		return dnsprovider.Config{}, err
	}
	return ConfigWith(z, string(secret.Data[KeyToken])), nil
}

// ConfigWith is like Config, for a token that is not stored yet.
func ConfigWith(z *dnszone.DNSZone, token string) dnsprovider.Config {
	return dnsprovider.Config{
		Type: z.Spec.Provider, Zone: z.Name, Endpoint: z.Spec.Endpoint, Token: token, KeyName: z.Spec.KeyName, KeyAlgorithm: z.Spec.KeyAlgorithm,
	}
}
