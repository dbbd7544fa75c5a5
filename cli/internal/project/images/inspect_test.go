package images

import (
	"reflect"
	"testing"

	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An update that ignored a field of the converter's input would leave changes for the next apply.
func TestUpdatesCompareWhatTheConverterReads(t *testing.T) {
	newConfig := func() *skeinv1.ImageConfig { return &skeinv1.ImageConfig{Healthcheck: &skeinv1.ImageHealthcheck{}} }
	converted := func(config *skeinv1.ImageConfig) any {
		return FromResponse(&skeinv1.InspectImageResponse{Config: config})
	}

	config := newConfig()
	eachChange(t, reflect.ValueOf(config).Elem(), func(field string) {
		read := !reflect.DeepEqual(converted(newConfig()), converted(config))
		compared := len((&autoupdate.Rule{}).Differences(newConfig(), config)) > 0
		if read && !compared {
			t.Errorf("the converter receives %s, but autoupdate.Rule.Differences ignores it", field)
		}
	})
}

// eachChange sets each field of a message in turn, and calls check.
func eachChange(t *testing.T, message reflect.Value, check func(field string)) {
	samples := map[reflect.Kind]any{
		reflect.String: "a", reflect.Int64: int64(1), reflect.Slice: []string{"a"}, reflect.Map: map[string]string{"a": "b"},
	}
	for i := range message.NumField() {
		name := message.Type().Field(i).Name
		switch field := message.Field(i); {
		case !field.CanSet():
		case field.Kind() == reflect.Pointer:
			eachChange(t, field.Elem(), check)
		case samples[field.Kind()] == nil:
			t.Errorf("the test has no value for %s", name)
		default:
			field.Set(reflect.ValueOf(samples[field.Kind()]))
			check(name)
			field.SetZero()
		}
	}
}
