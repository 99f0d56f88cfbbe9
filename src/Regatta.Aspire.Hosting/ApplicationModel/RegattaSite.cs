namespace Aspire.Hosting.ApplicationModel;

/// <summary>A site of Regatta with one node. Its connection string is the address for clients.</summary>
public interface IRegattaSite : IResourceWithConnectionString, IResourceWithEndpoints, IResourceWithEnvironment, IResourceWithArgs,
    IResourceWithWaitSupport, IComputeResource
{
    ReferenceExpression IResourceWithConnectionString.ConnectionStringExpression =>
        ReferenceExpression.Create($"{new EndpointReference(this, RegattaEndpoints.Api)}");
}

/// <summary>The endpoints of a node, and the ports that they have in its container.</summary>
internal static class RegattaEndpoints
{
    public const string Api = "api";

    public const string Replication = "replication";

    public const string Rest = "rest";

    public static IReadOnlyDictionary<string, int> InContainer { get; } =
        new Dictionary<string, int> { [Api] = 8443, [Replication] = 8444, [Rest] = 8446 };
}

/// <summary>A node that runs as a process of the command <c>regatta</c>.</summary>
internal sealed class RegattaExecutable(string name, string command, string workingDirectory)
    : ExecutableResource(name, command, workingDirectory), IRegattaSite;

/// <summary>A node in a container.</summary>
internal sealed class RegattaContainer(string name) : ContainerResource(name), IRegattaSite;
