package courant

import (
	"encoding/json"
	"fmt"
	"reflect"
	"time"
)

//go:generate go run ./internal/cmd/gensettings ../queue-settings.json settings_table.go

// Ptr returns a pointer to v, for the fields of [QueueSettings] whose zero value has a meaning.
func Ptr[T any](v T) *T { return &v }

// values returns the settings that are set, with durations in milliseconds.
func (s QueueSettings) values() map[string]any {
	values, fields := map[string]any{}, reflect.ValueOf(s)
	for i := range fields.NumField() {
		if field := fields.Field(i); !field.IsZero() {
			value := reflect.Indirect(field).Interface()
			if d, ok := value.(time.Duration); ok && d >= 0 {
				value = milliseconds(d)
			}
			values[fields.Type().Field(i).Tag.Get("json")] = value
		}
	}
	return values
}

// MarshalJSON encodes the settings as the broker's APIs do, with durations in milliseconds.
func (s QueueSettings) MarshalJSON() ([]byte, error) { return json.Marshal(s.values()) }

// UnmarshalJSON reverses [QueueSettings.MarshalJSON].
func (s *QueueSettings) UnmarshalJSON(data []byte) error {
	type plain QueueSettings
	var decoded plain
	if err := json.Unmarshal(data, &decoded); err != nil {
		return fmt.Errorf("queue settings: %w", err)
	}
	fields := reflect.ValueOf(&decoded).Elem()
	for i := range fields.NumField() {
		field := reflect.Indirect(fields.Field(i))
		if field.IsValid() && field.Type() == reflect.TypeFor[time.Duration]() {
			field.SetInt(field.Int() * int64(time.Millisecond))
		}
	}
	*s = QueueSettings(decoded)
	return nil
}
