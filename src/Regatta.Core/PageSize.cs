namespace Regatta.Core;

/// <summary>Size constants for splitting a range response into pages. The overheads are upper bounds of the protobuf encoding.</summary>
public static class PageSize
{
    /// <summary>Default size of a page: 4 MiB, gRPC's usual limit for a message, minus space for the reply's header.</summary>
    public const int Default = (4 << 20) - (1 << 10);

    /// <summary>Size of an answer without records.</summary>
    internal const int AnswerBytes = 32;

    /// <summary>Overhead of a record besides key and value: tags, lengths, two revisions and a version at their longest.</summary>
    internal const int RecordBytes = 48;
}
