package wire

import (
	"encoding/json"
	"errors"
	"math/rand"
	"net/netip"
	"os"
	"reflect"
	"testing"
	"testing/quick"
)

type Embedded struct{ Limit int64 }

type rule struct {
	Type  rune
	Allow bool
	Mode  os.FileMode
	Swap  *uint64
}

// sample has each shape of field that runc's configuration has.
type sample struct {
	*Embedded
	Name     string
	Args     []string
	Optional []string          `json:"optional,omitempty"`
	Labels   map[string]string `json:",omitempty"`
	Limits   map[string]rule
	Rules    []*rule
	Program  []byte
	Mask     [2]uint64
	Local    string `json:"-"`
}

func TestAValueArrivesAsItWouldByJSON(t *testing.T) {
	same := func(sent sample) bool {
		var got, want sample
		text, err := json.Marshal(sent)
		b, appendErr := Append(nil, &sent)
		if err := errors.Join(err, appendErr, json.Unmarshal(text, &want), Decode(b, &got)); err != nil {
			t.Fatal(err)
		}
		for n := range b {
			if n%97 == 0 && Decode(b[:n], new(sample)) == nil {
				t.Fatalf("%d of %d bytes were taken as a whole", n, len(b))
			}
		}
		return reflect.DeepEqual(got, want)
	}
	if err := quick.Check(same, &quick.Config{Rand: rand.New(rand.NewSource(1)), MaxCount: 50}); err != nil {
		t.Error(err)
	}
	// To runc an empty list of capabilities or a pointer to zero is not the same as none.
	for _, s := range []sample{
		{},
		{Embedded: &Embedded{Limit: -1}, Args: []string{}, Optional: []string{}, Labels: map[string]string{}, Limits: map[string]rule{}},
		{Rules: []*rule{nil, {}, {Swap: new(uint64)}}, Program: []byte{}, Args: []string{""}},
	} {
		if !same(s) {
			t.Errorf("%+v arrives otherwise", s)
		}
	}
}

type hooks map[string]any

func (*hooks) MarshalJSON() ([]byte, error) { return []byte("{}"), nil }

func TestWhatOnlyJSONKnowsIsRefused(t *testing.T) {
	type special struct {
		rule
		Any     any
		Ratio   float64
		Address *netip.Addr
		Hooks   hooks
	}
	for name, s := range map[string]special{
		"an embedded type that is not exported": {rule: rule{Allow: true}},
		"an interface":                          {Any: 1},
		"a float":                               {Ratio: 0.5},
		"a text marshaler":                      {Address: new(netip.IPv4Unspecified())},
		"a JSON marshaler":                      {Hooks: hooks{"prestart": nil}},
	} {
		if _, err := Append(nil, &s); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := Append(nil, &special{Hooks: hooks{}}); err != nil {
		t.Errorf("with none of them set: %v", err)
	}
}

func FuzzDecode(f *testing.F) {
	seed, _ := Append(nil, &sample{Name: "a", Limits: map[string]rule{"b": {Type: 'c'}}, Rules: []*rule{{Allow: true}}, Program: []byte{1}})
	f.Add(seed)
	f.Fuzz(func(t *testing.T, b []byte) {
		var first, second sample
		if Decode(b, &first) != nil {
			return
		}
		again, err := Append(nil, &first)
		if err := errors.Join(err, Decode(again, &second)); err != nil || second.Name != first.Name {
			t.Errorf("%+v became %+v: %v", first, second, err)
		}
	})
}
