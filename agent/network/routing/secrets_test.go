package routing

import (
	"bytes"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"os"
	"syscall"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/ingress"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestCertificateSelection(t *testing.T) {
	withFixture(t, func(w *fixture) {
		site := newSite("a.test", "web")
		w.put(site)
		w.put(newSite("", "web"))
		w.put(newIssued("a.test", "skein-system/a"))
		w.put(newIssued("", "skein-system/default"))
		w.secrets(secrets{"skein-system/a": keyPair("issued"), "skein-system/default": keyPair("default"), "shop/tls": keyPair("own")})
		w.expect("default", w.certificate(w.config().Settings.DefaultCertificate), "default")
		w.expect("Site without TLS", w.certificateOf("a.test"), "")
		w.expect("Site without a host", w.certificateOf(""), "")
		site.Spec.Issuer = ingress.IssuerAuto
		w.put(site)
		w.expect("Site with an issuer", w.certificateOf("a.test"), "issued")
		w.secrets(secrets{"skein-system/a": keyPair("renewed")})
		w.expect("renewal", w.certificateOf("a.test"), "renewed")
		site.Spec.Secret = "shop/tls"
		w.put(site)
		w.expect("Site with a Secret", w.certificateOf("a.test"), "own")
		w.expect("Secrets in the router", len(w.config().Secrets), "2")
	})
}

func TestPreviousCertificateIsKept(t *testing.T) {
	withFixture(t, func(w *fixture) {
		site := protectedSite()
		state := func() []any {
			resp, _ := w.routing.Status(w.Context(), &skeinv1.RouterStatusRequest{})
			return []any{w.certificateOf("a.test"), resp.GetPreviousCertificates()}
		}
		w.put(site)
		w.secrets(secrets{"shop/tls": keyPair("one")})
		w.expect("start", state(), "[one []]")
		mismatched := keyPair("two")
		mismatched[corev1.TLSPrivateKeyKey] = keyPair("other")[corev1.TLSPrivateKeyKey]
		w.secrets(secrets{"shop/tls": mismatched})
		w.expect("wrong key", state(), "[one [a.test]]")
		oversized := keyPair("large")
		key, _ := pem.Decode(oversized[corev1.TLSPrivateKeyKey])
		key.Bytes = append(key.Bytes, make([]byte, 64<<10)...) // crypto/tls ignores the padding
		oversized[corev1.TLSPrivateKeyKey] = pem.EncodeToMemory(key)
		w.secrets(secrets{"shop/tls": oversized})
		w.expect("oversized key", state(), "[one [a.test]]")
		w.secrets(secrets{"shop/tls": nil})
		w.expect("deleted Secret", state(), "[one [a.test]]")
		w.reboot()
		w.secrets(nil)
		w.expect("reboot", state(), "[one [a.test]]")
		w.secrets(secrets{"shop/tls": keyPair("three")})
		w.expect("new Secret", state(), "[three []]")
		site.Spec.Secret = "shop/typo"
		w.put(site)
		w.expect("missing Secret", state(), "[three [a.test]]")
		site.Spec.Owner = "other"
		site.Spec.Secret = "other/tls"
		w.put(site)
		w.expect("new owner", state(), "[ []]")
	})
}

func TestChallenges(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.put(newSite("a.test", "web"))
		cert := newIssued("a.test", "")
		cert.Status.Challenge = &ingress.Challenge{Token: "t", KeyAuthorization: "t.k"}
		w.put(cert)
		w.expect("pending", *w.config().Challenges["a.test"], "{t t.k}")
		w.put(newIssued("a.test", ""))
		w.expect("finished", keys(w.config().Challenges), "[]")
	})
}

func TestDeletedPasswordsFailClosed(t *testing.T) {
	withFixture(t, func(w *fixture) {
		site := protectedSite()
		site.Spec.Secret = "shop/users" // a certificate outlives its Secret, but passwords must not
		both := keyPair("one")
		both["auth"] = passwords["auth"]
		w.put(site)
		w.secrets(secrets{"shop/users": both})
		w.expect("passwords", string(w.config().Secrets["shop/users"].Data["auth"]), "alice:hash")
		stale := &skeinv1.RouterSecretsResponse{
			Reset_: true, Index: w.store.Index(), Puts: []*skeinv1.RouterSecret{{Name: "shop/users", Data: both}},
		}

		w.secrets(secrets{"shop/users": nil})
		w.expect("deleted", w.config().Secrets["shop/users"], "<nil>")
		w.reboot()
		if err := w.handle(stale); !errors.Is(err, errStale) {
			w.Errorf("update from a voter that missed the deletion: got %v, want errStale", err)
		}
		w.sleep(secretsTimeout)
		w.expect("after a reboot", w.config().Secrets["shop/users"], "<nil>")
		w.expect("certificate", w.certificateOf("a.test"), "one")
	})
}

func TestResetTakesEffectWhenComplete(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.put(protectedSite())
		w.secrets(secrets{"shop/users": passwords})
		users := []*skeinv1.RouterSecret{{Name: "shop/users", Data: passwords}}
		w.handle(&skeinv1.RouterSecretsResponse{Reset_: true, More: true})
		w.handle(&skeinv1.RouterSecretsResponse{More: true, Puts: users})
		synctest.Wait()
		w.expect("incomplete update", keys(w.config().Secrets), "[shop/users]")
		w.handle(&skeinv1.RouterSecretsResponse{Reset_: true, Index: w.store.Index()})
		synctest.Wait()
		w.expect("new stream without the Secret", keys(w.config().Secrets), "[]")
	})
}

func TestSecretsSurviveWithoutLeader(t *testing.T) {
	for name, restart := range map[string]func(*fixture){
		"reboot":        (*fixture).reboot,
		"agent restart": (*fixture).restart,
		"agent restart without the file": func(w *fixture) {
			w.edit(func() { w.writeErr = syscall.EROFS })
			os.Remove(w.file)
			w.restart()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(w *fixture) {
				w.put(protectedSite())
				w.secrets(secrets{"shop/tls": keyPair("one"), "shop/users": passwords})
				before := len(w.applied())
				restart(w)
				w.expect("updates while waiting for a voter", len(w.applied())-before, "0")
				w.sleep(secretsTimeout)
				w.expect("updates", len(w.applied())-before, "1")
				w.expect("certificate", w.certificateOf("a.test"), "one")
				w.expect("passwords", string(w.config().Secrets["shop/users"].Data["auth"]), "alice:hash")
			})
		})
	}
}

func TestSecretsAreEncryptedOnDisk(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.put(protectedSite())
		w.secrets(secrets{"shop/tls": keyPair("one"), "shop/users": passwords})
		w.sleep(saveInterval)
		file, err := os.ReadFile(w.file)
		if err != nil {
			w.Fatal(err)
		}
		for _, text := range []string{"shop/users", "alice:hash", base64.StdEncoding.EncodeToString(passwords["auth"])} {
			if bytes.Contains(file, []byte(text)) {
				w.Errorf("the file contains %q", text)
			}
		}
		w.key = bytes.Repeat([]byte{1}, len(w.key))
		w.reboot()
		w.sleep(secretsTimeout)
		w.expect("hosts after a reboot with another sealing key", keys(w.config().Hosts), "[a.test]")
		w.expect("Secrets after a reboot with another sealing key", keys(w.config().Secrets), "[]")
	})
}
