namespace Regatta.Server.Operations.Repairs;

/// <summary>Knows copies of tables that an operator could use if a repair is impossible. Implementations are thread-safe.</summary>
internal interface ITableCopySource
{
    /// <summary>Names the best copy of a table and its revision, as a clause for the operator. Null if no copy is known.</summary>
    string? DescribeCopyOf(string table);
}
