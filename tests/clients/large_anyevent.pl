#!/usr/bin/perl
# Publishes and consumes 1 MiB with AnyEvent::RabbitMQ, which sends the protocol header of AMQP 0-9.

use strict;
use warnings;

use AnyEvent;
use AnyEvent::RabbitMQ;

my $QUEUE = 'anyevent';

# Ends the program. The event loop would catch an exception.
sub fail {
    my @causes = @_;
    warn "AnyEvent::RabbitMQ failed: @causes\n";
    exit 1;
}

# Calls a method and waits for its result.
sub call {
    my ( $object, $method, %arguments ) = @_;
    my $done = AnyEvent->condvar;
    $object->$method( %arguments, on_success => $done, on_failure => \&fail );
    return scalar $done->recv;
}

alarm 60;
my $body       = pack 'N*', 1 .. 2**18;
my $connection = AnyEvent::RabbitMQ->new->load_xml_spec;
my %login      = ( user => 'guest', pass => 'guest', vhost => '/' );
call( $connection, 'connect', host => '127.0.0.1', port => $ARGV[0], %login );
my $channel = call( $connection, 'open_channel' );
call( $channel, 'declare_queue', queue => $QUEUE, durable => 1 );
call( $channel, 'confirm' );

my ( $confirmed, $delivered ) = ( AnyEvent->condvar, AnyEvent->condvar );
$channel->publish( exchange => '', routing_key => $QUEUE, body => $body, on_ack => $confirmed );
$confirmed->recv;
call( $channel, 'consume', queue => $QUEUE, no_ack => 0, on_consume => $delivered );
my $message = $delivered->recv;
$message->{body}->payload eq $body or fail('the body has changed');
$channel->ack( delivery_tag => $message->{deliver}->method_frame->delivery_tag );
call( $connection, 'close' );
