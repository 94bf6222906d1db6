<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Exception\BrokerException;
use Courant\Exception\ConfigException;
use Courant\Internal\Destination;
use Courant\Internal\Session;

/**
 * Finds the queue that a worker claims from.
 *
 * @internal
 */
final class Source
{
    /** Returns the name of the queue, after creating it if that is called for. */
    public static function resolve(Session $session, string $from, ?string $subscriber): string
    {
        $source = new Destination($from);
        if ($source->type !== ($subscriber === null ? 'queue' : 'topic')) {
            throw new ConfigException(
                "cannot consume from $from: specify a queue, or a topic and a subscriber",
            );
        }
        if ($subscriber === null) {
            return $source->name;
        }
        $request = ['topic' => $source->name, 'name' => $subscriber];
        $declare = static fn (): array => $session->admin('declare_subscriber', $request);
        try {
            return $session->declaring([$source], $declare)['name'];
        } catch (BrokerException $error) {
            // The subscriber has other settings, or the user may only consume from it.
            $usable = [BrokerException::DECLARED_OTHERWISE, BrokerException::NOT_ALLOWED];
            return in_array($error->number, $usable, true)
                ? "$source->name/$subscriber"
                : throw $error;
        }
    }
}
