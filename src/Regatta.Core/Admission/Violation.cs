namespace Regatta.Core.Admission;

/// <summary>The reason why a request is invalid.</summary>
/// <param name="Reason">Message for the client. The same text as in Go Regatta, if it has one for the case.</param>
public readonly record struct Violation(ViolationKind Kind, string Reason)
{
    /// <summary>
    /// True: INVALID_ARGUMENT. False: FAILED_PRECONDITION, which Go Regatta only returns for keys and values that are too long.
    /// </summary>
    public bool IsMalformed => Kind is not (ViolationKind.KeyTooLong or ViolationKind.RangeEndTooLong or ViolationKind.ValueTooLong);
}

public enum ViolationKind
{
    NegativeLimit,
    KeysOnlyAndCountOnly,
    KeyMissing,
    KeyTooLong,
    RangeEndTooLong,
    ValueTooLong,
    TooManyOperations,

    /// <summary>An unknown compare operator or target, which would silently count as false.</summary>
    UnknownCompare,
}
