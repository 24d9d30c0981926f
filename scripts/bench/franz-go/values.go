package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// documents is a prime, so that no partition gets the same value twice within a batch.
const documents = 8191

// jsonValues returns values that compress like an application's events: the field names and some words repeat, but ids,
// times and amounts do not. Every run gets the same values.
func jsonValues(size int) [][]byte {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(words string) string {
		choices := strings.Fields(words)
		return choices[random.IntN(len(choices))]
	}
	values := make([][]byte, documents)
	for index := range values {
		value := fmt.Appendf(nil, `{"id":"%016x%016x","time":%d,"type":"order.%s","user":%d,"country":"%s","items":[`,
			random.Uint64(), random.Uint64(), 1_700_000_000_000+random.IntN(1e7), pick("created paid shipped returned"),
			random.IntN(1e6), pick("BR DE FR IN JP NG US"))
		for len(value) < size {
			value = fmt.Appendf(value, `{"sku":"SKU-%05d","name":"%s %s","quantity":%d,"price":%d.99,"in_stock":%t},`,
				random.IntN(1e5), pick("black blue green red silver white"), pick("cable chair jacket kettle lamp mug pillow"),
				1+random.IntN(5), random.IntN(200), random.IntN(10) > 0)
		}
		values[index] = value[:size]
	}
	return values
}
