package compose

import (
	"math"
	"reflect"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/cli/internal/apifields"
)

// optional returns a pointer to value, or nil if value is empty. It is for the pointer fields that
// the converter sets only if the file does.
func optional[T any](value T) *T {
	if apifields.IsEmpty(reflect.ValueOf(value)) {
		return nil
	}
	return &value
}

// toInt32 limits n to the range of an API field, so that a large number does not wrap around.
func toInt32[N ~int | ~int64 | ~uint32](n N) int32 {
	return int32(min(max(int64(n), math.MinInt32), math.MaxInt32))
}

// checkQuantity refuses a result of sizeToQuantity that is not a quantity.
func (c *converter) checkQuantity(at, size string) {
	if _, err := resource.ParseQuantity(size); size != "" && err != nil {
		c.refuse(at, "use a size such as 64m or 5g", "%s is not a size", quote(size))
	}
}
