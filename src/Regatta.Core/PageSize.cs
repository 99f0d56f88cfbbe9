namespace Regatta.Core;

/// <summary>Size constants for splitting a range response into pages. The overheads are upper bounds of the protobuf encoding.</summary>
public static class PageSize
{
    /// <summary>Default size of a page: 4 MiB, gRPC's usual limit for a message, minus space for the reply's header.</summary>
    public const int DefaultBytes = (4 << 20) - (1 << 10);

    /// <summary>The size in bytes of a response that contains no records.</summary>
    internal const int ResponseOverhead = 32;

    /// <summary>
    /// The most bytes that a record needs in addition to its key and value. This covers field tags, lengths, two revisions and a version.
    /// </summary>
    public const int RecordOverheadBytes = 48;
}
