package gramme

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"unicode/utf8"
)

// media returns the type of content in which values of T are stored.
func media(value any) string {
	if _, is := value.([]byte); is {
		return "application/octet-stream"
	}
	return "application/json"
}

// isNull returns whether a stored value means that there is none.
func isNull(body []byte, value any) bool {
	_, isBytes := value.([]byte)
	return !isBytes && string(bytes.TrimSpace(body)) == "null"
}

// isNil returns whether a value is a nil pointer, map, slice or interface.
func isNil(value any) bool {
	if value == nil {
		return true
	}
	switch reflect.TypeOf(value).Kind() {
	case reflect.Pointer, reflect.Map, reflect.Slice:
		return reflect.ValueOf(value).IsNil()
	}
	return false
}

// encoded returns a value as it is stored. Bytes are copied, since the program may change its own meanwhile.
func encoded(value any) ([]byte, error) {
	if body, is := value.([]byte); is {
		return append([]byte{}, body...), nil
	}
	var text bytes.Buffer
	writer := json.NewEncoder(&text)
	writer.SetEscapeHTML(false)
	if err := writer.Encode(value); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(text.Bytes(), []byte("\n")), nil
}

func decoded[T any](body []byte) (T, error) {
	var value T
	if _, is := any(value).([]byte); is {
		return any(append([]byte{}, body...)).(T), nil
	}
	if !utf8.Valid(body) {
		return value, errors.New("it is not UTF-8")
	}
	if err := json.Unmarshal(body, &value); err != nil {
		return value, err
	}
	return value, checkExact(body, value)
}

// checkExact fails if a whole number, such as a 64-bit id, has been rounded to a float64. The next write would store it so.
func checkExact(body []byte, value any) error {
	var after map[string]bool
	before := longNumbers(body)
	for text := range before {
		whole, err := strconv.ParseUint(text, 10, 64)
		rounded := strconv.FormatFloat(float64(whole), 'f', -1, 64)
		if err != nil || rounded == text {
			continue
		}
		if after == nil {
			written, _ := encoded(value)
			after = longNumbers(written)
		}
		if after[rounded] && !before[rounded] {
			return fmt.Errorf("%s would be rounded", text)
		}
	}
	return nil
}

// longNumbers returns the runs of digits and dots that may be too long for a float64.
func longNumbers(body []byte) map[string]bool {
	all, length := map[string]bool{}, 0
	for at := 0; at <= len(body); at++ {
		if at < len(body) && (body[at] == '.' || body[at] >= '0' && body[at] <= '9') {
			length++
			continue
		}
		if length >= 16 {
			all[string(body[at-length:at])] = true
		}
		length = 0
	}
	return all
}

func (b *Bucket[T]) encode(key string, value T) ([]byte, error) {
	body, err := encoded(value)
	if err != nil {
		return nil, mistake(fmt.Sprintf("the value of %s cannot be written as JSON (%v)", b.place(key), err))
	}
	if isNull(body, value) {
		return nil, mistake(fmt.Sprintf("nil cannot be the value of %s, since it means that there is none: use Delete", b.place(key)))
	}
	return body, nil
}

func (b *Bucket[T]) decode(key string, body []byte) (T, error) {
	value, err := decoded[T](body)
	if err == nil {
		return value, nil
	}
	begins := body
	if len(begins) > 20 {
		begins = begins[:20]
	}
	text := "%s holds %q, which is no JSON for %v (%v): a Bucket[[]byte] reads its bytes"
	text = fmt.Sprintf(text, b.place(key), begins, reflect.TypeOf(&value).Elem(), err)
	return value, &Error{Kind: NotUnderstood, Outcome: NotApplied, text: text}
}
