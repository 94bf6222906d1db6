apiVersion: v2
name: courant
description: A message broker for AMQP, MQTT and HTTP clients
type: application
version: 0.5.0
appVersion: "0.5.0"
