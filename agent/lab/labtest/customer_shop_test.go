//go:build lab

package labtest

import (
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	drillFiles = guideRepo + "/docs/examples/drill"
	drillShop  = "shop.example.com"
)

// startCustomer starts a customer of the drill's shop, whose requests have a timeout.
func (l *lab) startCustomer(transport http.RoundTripper, timeout time.Duration) *customer {
	return l.visit(drillShop, transport, timeout,
		&customerStream{kind: "orders", rate: 5, store: shopStore("orders")},
		&customerStream{kind: "uploads", rate: 2, store: shopStore("uploads")})
}

// A shopStore is a directory in the shop's URLs. The content of an item is its number.
type shopStore string

func (dir shopStore) put(site siteClient, number int) error {
	content := strconv.Itoa(number)
	_, err := site.do(http.MethodPut, "/"+string(dir)+"/"+content, nil, content)
	return err
}

func (dir shopStore) list(site siteClient) (numbers []int, err error) {
	text, err := site.get("/" + string(dir))
	for content := range strings.FieldsSeq(text) {
		if number, err := strconv.Atoi(content); err == nil {
			numbers = append(numbers, number)
		}
	}
	return numbers, err
}
