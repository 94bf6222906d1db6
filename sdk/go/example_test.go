package courant_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"example.com/courant"
)

type Order struct {
	ID      string `json:"id"`
	Address string `json:"address"`
	InStock bool   `json:"in_stock"`
}

func ExampleWork() {
	ctx := context.Background()
	c, err := courant.Connect(ctx, "courant://localhost")
	if err != nil {
		log.Fatal(err)
	}
	ship := func(ctx context.Context, m *courant.Message[Order]) error {
		switch {
		case m.Data.Address == "":
			return courant.Reject(errors.New("no address"))
		case !m.Data.InStock:
			return courant.Snooze(5 * time.Minute)
		}
		_, err := c.Publish(ctx, "topic:shipped", m.Data, courant.Dedup(m.Data.ID))
		return err
	}
	log.Print(courant.Work(ctx, c, "queue:orders", ship, courant.Concurrency(8)))
}

func ExampleClient_NewPublisher() {
	ctx := context.Background()
	c, err := courant.Connect(ctx, "courant://localhost")
	if err != nil {
		log.Fatal(err)
	}
	p, err := c.NewPublisher(courant.QueueSize(10_000), courant.WhenFull(courant.DropOld))
	if err != nil {
		log.Fatal(err)
	}
	for reading := range 1000 {
		if err := p.Publish(ctx, "topic:sensors.a", reading, courant.MessagePack()); err != nil {
			log.Fatal(err)
		}
	}
	log.Print(p.Close(ctx), p.Stats())
}

func ExampleEnvelope_Encode() {
	e := courant.Envelope{Properties: courant.Properties{Priority: 3}, Payload: []byte("hi")}
	encoded, _ := e.Encode(courant.FormatJSON)
	fmt.Println(string(encoded))
	// Output: {"priority":3,"payload":"hi"}
}
