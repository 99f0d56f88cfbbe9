namespace Regatta.Core.Admission;

/// <param name="Reason">The error message for the client. It matches Go Regatta's message for the same error, if there is one.</param>
public readonly record struct RequestViolation(ViolationKind Kind, string Reason)
{
    /// <summary>
    /// Whether the client gets INVALID_ARGUMENT rather than FAILED_PRECONDITION. As in Go Regatta, FAILED_PRECONDITION is only used for
    /// keys and values that are too long.
    /// </summary>
    public bool IsMalformed => Kind is not (ViolationKind.KeyTooLong or ViolationKind.RangeEndTooLong or ViolationKind.ValueTooLong);
}

public enum ViolationKind
{
    NegativeLimit,
    KeysOnlyAndCountOnly,
    EmptyKey,
    KeyTooLong,
    RangeEndTooLong,
    ValueTooLong,
    TooManyOperations,

    /// <summary>
    /// A compare has an unknown operator or target. It is rejected because it would otherwise silently evaluate to false.
    /// </summary>
    UnknownCompare,
}
