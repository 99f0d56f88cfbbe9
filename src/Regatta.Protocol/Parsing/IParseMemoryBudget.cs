namespace Regatta.Protocol.Parsing;

/// <summary>Limits the memory that a message takes while it is parsed.</summary>
internal interface IParseMemoryBudget
{
    /// <summary>Reports the total that the message has taken so far. Throws to stop the parser.</summary>
    void SetChargedBytes(long bytes);
}
