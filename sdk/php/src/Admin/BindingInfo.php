<?php

declare(strict_types=1);

namespace Courant\Admin;

/** A binding. */
final class BindingInfo
{
    /** The name of an exchange or topic. */
    public readonly string $from;
    /** A destination. */
    public readonly string $to;
    public readonly Rule $rule;

    /**
     * @internal
     * @param array<string, mixed> $json
     */
    public function __construct(array $json)
    {
        ['from' => $this->from, 'to' => $this->to, 'rule' => $rule] = $json;
        $this->rule = new Rule(...array_intersect_key($rule, get_object_vars(new Rule())));
    }
}
